"""Changes shared carts without a merge function, and prints each change as a line of JSON.

python3 shopper.py ENDPOINTS NAME. It makes one change for each line of its input, as `shopper.mjs` does.
"""

import json
import random
import sys

import ringdove

endpoints, name = sys.argv[1:]
carts = ringdove.connect(endpoints, name=name, discover=False).bucket("json:carts", available=True, retry_for=0.5)


def shop(lines, done, mark):
    # Lines are either changed or removed, so that no conflict is real.
    line, roll = random.choice(lines or [None]), random.random()
    if line is None or roll < 0.4:
        done |= {"op": "add", "id": mark}
        lines.insert(random.randint(0, len(lines)), {"id": mark, "stays": roll < 0.1})
    elif line["stays"]:
        done |= {"op": "change", "id": line["id"], "field": mark}
        line[mark] = True
    else:
        done |= {"op": "remove", "id": line["id"]}
        lines.remove(line)
    return lines


for number, _ in enumerate(sys.stdin):
    done = {"key": f"cart{random.randrange(6)}"}
    try:
        carts.update(done["key"], lambda lines, done=done, mark=f"{name}-{number}": shop(lines or [], done, mark))
        done["ok"] = True
    except ringdove.Unavailable, ringdove.UnknownOutcome:
        done["ok"] = False
    print(json.dumps(done), flush=True)
