"""An application without SDK setup. It makes one HTTP request and logs one line. See guide.py."""

import logging
import os
import urllib.request

urllib.request.urlopen(os.environ["STOCK_URL"], timeout=30).close()
logging.getLogger("checkout").warning("order paid")
