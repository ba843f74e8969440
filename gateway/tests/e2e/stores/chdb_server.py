"""Runs chDB in a directory. Each input line is a statement, and each output line its success and result, in JSON."""

import json
import sys

from chdb.session import Session

session = Session(sys.argv[1])
for line in sys.stdin:
    try:
        outcome = True, str(session.query(json.loads(line)))
    except RuntimeError as error:
        outcome = False, str(error)
    print(json.dumps(outcome), flush=True)
