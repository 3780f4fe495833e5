"""A backup and a restore of the payments in the connector's journal."""

import json

from sqlalchemy import text

RESTORED_TABLES = ("payment_files", "transfers", "file_requests", "file_answers")


def back_up(connector):
    query = "SELECT coalesce(json_agg(t), '[]') FROM connector.{} AS t"
    return {table: connector.query(query.format(table))[0] for table in RESTORED_TABLES}


def restore(connector, backup):
    connector.forget_everything()
    with connector.engine.begin() as connection:
        for table, rows in backup.items():
            statement = f"""INSERT INTO connector.{table} OVERRIDING SYSTEM VALUE
                            SELECT * FROM json_populate_recordset(NULL::connector.{table}, :rows)"""
            connection.execute(text(statement), {"rows": json.dumps(rows)})
    connector.restart()
