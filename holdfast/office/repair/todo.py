"""To-do items about lost data, stopped processes and quarantined messages."""

from collections.abc import Sequence
from typing import Final

from holdfast.monitoring.alert_texts import action_of
from holdfast.office.bank.files.bank_list_commands import ConfirmBankList
from holdfast.office.todo_list import Case, TodoKind, cases_sql


def _name_processes(cases: Sequence[Case], _problem: str) -> str:
    return f"{', '.join(case.detail for case in cases)}: not connected to the database."


DATA_LOSS: Final = TodoKind(
    name="data_loss",
    rank=10,
    title="Recover from data loss",
    problem="Payouts are stopped.",
    remedy=action_of("HoldfastDatabaseForgot"),
    variant_remedies={
        "in_doubt": "Get the bank's list of all payment files since the loss, and confirm its count and"
        " total with `holdfast bank files confirm`.",
    },
    is_urgent=True,
    queries=[
        cases_sql(
            """forgotten LEFT JOIN unproven_losses USING (forgotten_id) WHERE state <> 'ended'""",
            "found_at",
            "forgotten_id",
            detail="""CASE WHEN NOT is_listed THEN 'payments are in doubt: no statement is read'
                           ELSE state END""",
            variant="CASE WHEN NOT is_listed THEN 'in_doubt' END",
        )
    ],
    buttons={None: {}, "in_doubt": {ConfirmBankList: "Confirm the bank's list"}},
)
STOPPED_PROCESSES: Final = TodoKind(
    name="stopped_processes",
    rank=30,
    title="Start stopped processes",
    problem="They are not connected to the database.",
    remedy="Have an administrator start them, and read their logs if they stop again.",
    is_urgent=True,
    # Every process keeps a connection under its name, which any login can see. So this misses a hung
    # process, and a stopped one that another installation runs in the same database; alerts cover those.
    queries=[
        cases_sql(
            """(SELECT unnest(CAST(:processes AS text[])) AS name
                UNION SELECT 'bank' WHERE (SELECT max(received_at) FROM connector.received_files)
                    > statement_timestamp() - interval '30 days'
                UNION SELECT 'webhooks' WHERE EXISTS (SELECT FROM webhook_endpoints)) AS expected
               WHERE NOT EXISTS (
                   SELECT FROM pg_catalog.pg_stat_activity
                   WHERE datname = current_database() AND application_name = 'holdfast-' || name)""",
            "CAST(NULL AS timestamptz)",
            "name",
            detail="name",
        )
    ],
    summarize=_name_processes,
)
QUARANTINE: Final = TodoKind(
    name="quarantine",
    rank=280,
    title="Replay or discard messages",
    problem="They could not be processed.",
    remedy="Fix the cause that each shows, and replay it. Tell the shop before you discard one of its"
    " events.",
    queries=[cases_sql("recorded_messages WHERE state = 'open'", "first_seen_at", "record_id")],
    screen="/quarantine",
)
