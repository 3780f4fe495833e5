"""
The reports of closed periods, and the files in which a release keeps them with their database.

`release_*/filed_database.json.xz` has the rows of every table, and `filed_reports.json.xz` what the release
printed from them. Read them with `xzcat`.
"""

import csv
import io
import json
import lzma
from contextlib import redirect_stdout
from datetime import UTC, datetime, time, timedelta
from itertools import pairwise

import psycopg
from psycopg import sql
from sqlalchemy import text

from holdfast.cli.app import run_command
from holdfast.gateway.seller_totals import SellerTotalsQuery, read_seller_totals
from infra.documents import write_csv
from infra.postgres.migrate import migrate
from schemas.inbound import validate_data
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY
from workers.query.sellers.seller_profile import export_statement
from workers.query.service.answers import Asked, answer
from workers.query.service.snapshots import Snapshot

DATABASE = "filed_database.json.xz"
REPORTS = "filed_reports.json.xz"
_TABLES = """
    SELECT schemaname, tablename FROM pg_tables
    WHERE schemaname IN ('public', 'connector') AND tablename <> 'alembic_version' ORDER BY 1, 2
"""
_COLUMNS = """
    SELECT attname FROM pg_attribute
    WHERE attrelid = CAST(%s AS regclass) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    ORDER BY attnum
"""
_SEQUENCES = """
    SELECT schemaname || '.' || sequencename, last_value FROM pg_sequences WHERE last_value IS NOT NULL
"""
# These say when and for whom an answer was made, not what it reports.
_OF_THE_ANSWER = {"as_of", "position", "event_id", "request_id"}


def save(path, content):
    path.write_bytes(lzma.compress(json.dumps(content, indent=0, ensure_ascii=False).encode()))


def load(path):
    return json.loads(lzma.decompress(path.read_bytes()))


def dump_database(url):
    """Return a database's revision, its sequences, and each table's rows in the text format of COPY."""
    with psycopg.connect(url) as connection:
        tables = {}
        for name in connection.execute(_TABLES).fetchall():
            columns = [column for (column,) in connection.execute(_COLUMNS, [".".join(name)])]
            with connection.cursor().copy(_copy(".".join(name), columns, "TO STDOUT")) as copy:
                tables[".".join(name)] = {"columns": columns, "rows": b"".join(copy).decode().split("\n")}
        [revision] = connection.execute("SELECT version_num FROM alembic_version").fetchone()
        return {
            "revision": revision,
            "sequences": connection.execute(_SEQUENCES).fetchall(),
            "tables": tables,
        }


def restore_database(url, dump):
    """Give an empty database the schema and the rows of a dump."""
    migrate(url, to=dump["revision"])
    with psycopg.connect(url) as connection:
        # No triggers and no foreign keys, as in a restore.
        connection.execute("SET LOCAL session_replication_role = replica")
        for name, table in dump["tables"].items():
            connection.execute(sql.SQL("DELETE FROM {}").format(sql.Identifier(*name.split("."))))
            with connection.cursor().copy(_copy(name, table["columns"], "FROM STDIN")) as copy:
                copy.write("\n".join(table["rows"]))
        for name, value in dump["sequences"]:
            connection.execute("SELECT setval(%s, %s)", [name, value])


def _copy(table, columns, direction):
    names = sql.SQL(", ").join(map(sql.Identifier, columns))
    return sql.SQL("COPY {} ({}) {}").format(sql.Identifier(*table.split(".")), names, sql.SQL(direction))


def variables(url):
    """Return the environment in which `holdfast` works on this database."""
    return {
        "HOLDFAST_DATABASE_URL": url,
        "HOLDFAST_BROKER_URL": "amqp://unused:unused@127.0.0.1:1/",
        "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        "HOLDFAST_PROTECTION_DAY_SECONDS": str(DAY_SECONDS),
    }


def holdfast(*arguments):
    with redirect_stdout(io.StringIO()) as printed:
        ended = run_command(list(arguments))
    assert ended.exit_code == 0, (arguments, ended.message)
    return printed.getvalue()


def list_reports(engine, months):
    """Name the reports of the months between these first days, each as a string that `read_report` takes."""
    with engine.connect() as connection:
        query = "SELECT DISTINCT shop_id, seller_id FROM postings WHERE seller_id <> '' ORDER BY 1, 2"
        sellers = connection.execute(text(query)).all()
    shops = sorted({shop for shop, _ in sellers})
    starts = [f"{day}T00:00:00Z" for day in months]
    for start, end in pairwise(starts):
        period = f"--from {start} --to {end}"
        last_day = datetime.fromisoformat(end) - timedelta(days=1)
        yield f"holdfast report month {last_day:%Y-%m}"
        yield f"holdfast report journal {period}"
        yield f"holdfast report journal --adjustments {period}"
        for cut in (f"--as-of {end}", f"--bank-day {last_day:%Y-%m-%d}"):
            yield f"holdfast report trial-balance {cut}"
            yield f"holdfast report trial-balance {cut} --net-chargebacks"
        yield f"holdfast statement --operating {period} --format csv"
        for shop in shops:
            yield f"holdfast statement --shop {shop} {period} --format csv"
            yield f"seller-totals {shop} {start} {end}"
        yield from (f"statement.reported {shop} {seller} {start} {end}" for shop, seller in sellers)
    for shop in shops:
        yield f"holdfast report sellers --shop {shop} --year {months[0].year} --time-zone Europe/Berlin"
        yield f"holdfast report sellers --shop {shop} --from {months[0]} --to {months[-1]} --by month"
    yield from (f"statement.csv {shop} {seller} {months[0]} {months[-1]}" for shop, seller in sellers)


def read_report(engine, name):
    """Return a CSV report as a list of rows, the first being its header, and any other as its JSON."""
    kind, *arguments = name.split()
    if kind == "holdfast":
        return _rows(holdfast(*arguments))
    with engine.connect() as connection:
        now = connection.scalar(text("SELECT clock_timestamp()"))
        snapshot = Snapshot(connection, now, now, now)
        match kind, arguments:
            case "seller-totals", [shop, start, end]:
                query = SellerTotalsQuery.model_validate({"from": start, "to": end})
                return _reported(read_seller_totals(snapshot, shop, query))
            case "statement.reported", [shop, seller, start, end]:
                asked = {"request_id": "q", "seller_id": seller, "currency": "EUR", "from": start, "to": end}
                [answered] = answer(snapshot, [Asked(shop, "e", validate_data("statement.requested", asked))])
                return _reported(answered.data)
            case "statement.csv", [shop, seller, *days]:
                start, end = (datetime.combine(datetime.fromisoformat(day), time(), UTC) for day in days)
                export = export_statement(connection, shop, seller, "EUR", start=start, end=end)
                write_csv(written := io.StringIO(), export.columns, export.in_major_units())
                return _rows(written.getvalue())
    raise LookupError(name)


def _rows(content):
    return list(csv.reader(io.StringIO(content.removeprefix("\N{BOM}"))))


def _reported(model):
    content = model.model_dump(mode="json", by_alias=True, exclude_none=True, exclude=_OF_THE_ANSWER)
    assert content["final"]
    assert "next" not in content, "it must fit on one page"
    return content


def posting_kinds(reports):
    """Return the kinds of posting in the filed journals."""
    journals = [rows for name, rows in reports.items() if name.startswith("holdfast report journal --from")]
    return {row[header.index("kind")] for header, *rows in journals for row in rows}
