"""Inserts that share a statement keep their order, on which the order of their locks depends."""

from sqlalchemy import Column, Engine, Integer, MetaData, Table, text

from infra.postgres.bulk import JoinedInserts, insert_unless_known


def test_inserts_combined_into_one_statement_run_in_the_order_they_were_added(engine: Engine) -> None:
    joined = JoinedInserts()
    with engine.connect() as connection:
        connection.execute(text("CREATE TEMPORARY SEQUENCE turns"))
        for name in "abc":
            connection.execute(
                text(f"CREATE TEMPORARY TABLE {name} (id int, turn int DEFAULT nextval('turns'))")
            )
        for name, ids in (("a", [1, 2]), ("b", [3, 4])):
            table = Table(name, MetaData(), Column("id", Integer))
            insert_unless_known(connection, table, {"id": ids}, key=["id"], optimistic=True, joined=joined)
        written = text("TABLE a UNION ALL TABLE b UNION ALL TABLE c ORDER BY turn")
        assert connection.scalars(written).all() == []
        last = joined.execute(connection, "INSERT INTO c (id) SELECT :id", {"id": 5}, returning="id")
        assert last.scalar_one() == 5
        assert connection.scalars(written).all() == [1, 2, 3, 4, 5]
