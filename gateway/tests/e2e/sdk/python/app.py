"""An application without SDK setup. It makes one HTTP request and logs one line. See test_guide.py."""

import logging
import os

import requests

requests.get(os.environ["STOCK_URL"], timeout=30).raise_for_status()
logging.getLogger("checkout").warning("order paid")
