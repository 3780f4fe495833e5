"""
The buyer's page: where one order's money is, for whoever has its signed link. It only reads.

`store.py` reads the order's records, `stages.py` chooses what the page says, and `app.py` serves it.
"""
