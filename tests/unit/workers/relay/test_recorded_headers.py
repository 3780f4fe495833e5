"""Any header that the client library decodes can be stored as PostgreSQL's JSON."""

import json
import math

from workers.relay.recorder import _json_value


def test_floats_that_json_lacks_are_recorded_as_text():
    recorded = _json_value({"h": [math.nan, -math.inf, 1.5]})
    assert json.dumps(recorded, allow_nan=False) == '{"h": ["nan", "-inf", 1.5]}'
