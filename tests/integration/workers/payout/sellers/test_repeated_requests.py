"""An enrolment or password change that reuses an event id succeeds only with the same encrypted content."""

from psycopg import sql

from holdfast.gateway.answers import find_progress, sent_of
from holdfast.office.sellers.erasure.commands import EraseSeller
from infra.postgres.roles import role_name
from tests.workflow_support.commands import execute
from tests.workflow_support.events import DESTINATION, PASSWORD, WRONG_PASSWORD
from workers.payout.identity.passwords.repeats import MAX_MISMATCHES

CORRECTED = DESTINATION | {"iban": "GB82WEST12345698765432"}
CONFLICT = "conflicting_duplicate"


def progress(harness, event, process="api"):
    with harness.engine.begin() as connection:
        role = sql.SQL("SET LOCAL ROLE {}").format(sql.Identifier(role_name(process)))
        connection.connection.driver_connection.execute(role)
        return find_progress(connection, [sent_of(event)])[0]


def ask(harness, event):
    """Send a request; return its answer's `change` or `reason`, which AMQP and HTTP must agree on."""
    [emitted] = harness.send_seller_requests(event)
    for process in ("api", "sellers"):
        assert [answer.event_id for answer in progress(harness, event, process).answers] == [emitted.event_id]
    return emitted.data.get("change") or emitted.data["reason"]


def failures(harness, platform):
    return harness.value("SELECT failed_attempts FROM sellers WHERE shop_id = :shop", shop=platform.shop)


def test_a_corrected_account_under_the_same_id_is_refused(harness, platform):
    assert ask(harness, first := platform.enrols("s", event_id="e")) == "enrolled"
    corrected = platform.enrols("s", event_id="e", destination=CORRECTED)
    assert not progress(harness, corrected).is_received, "the API must pass it on"
    assert [ask(harness, request) for request in (corrected, corrected, first)] == [
        CONFLICT,
        CONFLICT,
        "enrolled",
    ]
    assert harness.emitted[1].data["reply_only"]
    assert ask(harness, platform.enrols("s", event_id="e", password=WRONG_PASSWORD)) == CONFLICT
    assert ask(harness, platform.enrols("s", event_id="e", sealed="a.b")) == "invalid_data"


def test_a_second_new_password_under_the_same_id_is_refused(harness, platform):
    def change(old, new, event_id):
        return ask(harness, platform.changes_password("s", old=old, new=new, event_id=event_id))

    ask(harness, platform.enrols("s"))
    assert change(PASSWORD, "the second \u00e9", "e") == "password_changed"
    assert change("the second \u00e9", "the third one", "e") == CONFLICT
    assert change("the second \u00e9", "the third one", "other") == "password_changed"
    assert change(PASSWORD, "the second e\u0301", "e") == "password_changed"


def test_reencrypted_duplicate_gets_the_first_answer_and_leaves_the_lockout_unchanged(harness, platform):
    [first] = harness.send_seller_requests(platform.enrols("s", event_id="e"))
    assert ask(harness, platform.enrols("s", password=WRONG_PASSWORD)) == "wrong_password"
    for _ in range(MAX_MISMATCHES + 1):
        afresh = platform.enrols("s", event_id="e")
        assert [harness.send_seller_requests(afresh) for _ in range(2)] == [[first]] * 2
        assert progress(harness, afresh).is_repeat
    assert failures(harness, platform) == 1


def test_password_guesses_under_a_used_event_id_cause_no_lockout(harness, platform):
    def guess(password):
        return harness.send_seller_requests(platform.enrols("s", event_id="e", password=password))[0].data

    ask(harness, first := platform.enrols("s", event_id="e"))
    for number in range(MAX_MISMATCHES):
        assert guess(PASSWORD)["change"] == "enrolled"
        assert guess(f"the guess {number}")["reason"] == CONFLICT
    right = guess(PASSWORD)
    wrong = guess(WRONG_PASSWORD)
    assert (right["reason"], right["detail"]) == (CONFLICT, wrong["detail"])
    assert failures(harness, platform) == 0
    assert ask(harness, first) == "enrolled"


def test_repeated_request_waits_until_the_first_is_decided(harness, platform):
    harness.book_seller_requests(platform.enrols("s", event_id="e"))
    check_of_first, harness.commands = harness.commands, []
    repeats = [
        platform.enrols("s", event_id="e", destination=destination)
        for destination in (DESTINATION, CORRECTED)
    ]
    assert harness.send_seller_requests(*repeats) == []
    assert [
        (progress(harness, request).is_received, progress(harness, request).answers) for request in repeats
    ] == [(True, [])] * 2
    harness.handle(*check_of_first)
    harness.fire_timers("check_password")
    assert [progress(harness, request).answers[0].type for request in repeats] == [
        "seller.accepted",
        "seller.rejected",
    ]


def test_request_under_a_rejected_id_gets_the_same_rejection(harness, platform):
    ask(harness, platform.enrols("s"))
    for password in (WRONG_PASSWORD, PASSWORD):
        assert ask(harness, platform.enrols("s", event_id="e", password=password)) == "wrong_password"
    assert failures(harness, platform) == 1


def test_withdrawal_repeated_with_a_wrong_password_gets_its_original_acceptance(harness, platform):
    seller = harness.a_seller(platform, available=1_000)
    request = {"withdrawal_id": "w", "event_id": "e"}
    accepted, *_ = harness.seller_withdraws(platform.withdraws(seller, 600, **request))
    again = platform.withdraws(seller, 600, password=WRONG_PASSWORD, **request)
    assert harness.seller_withdraws(again) == [accepted]


def test_request_fingerprint_is_an_argon2_hash_that_erasure_deletes(harness, platform):
    stored = "SELECT fingerprint FROM password_attempts WHERE shop_id = :shop"
    ask(harness, platform.enrols("s"))
    assert harness.value(stored, shop=platform.shop).startswith("$argon2id$")
    execute(harness, EraseSeller(shop=platform.shop, seller="s", why="requested"))
    assert harness.value(stored, shop=platform.shop) is None


def test_acceptance_event_reports_the_change_and_destination(harness, platform):
    harness.send_seller_requests(platform.enrols("s"))
    harness.send_seller_requests(platform.enrols("s", destination_id="d-2", destination=CORRECTED))
    harness.send_seller_requests(platform.removes_destination("s", "d-1"))
    in_order = sorted(harness.emitted, key=lambda event: event.data["sequence"])
    assert [(event.data["change"], event.data["destination_id"]) for event in in_order] == [
        ("enrolled", "d-1"),
        ("destination_added", "d-2"),
        ("destination_removed", "d-1"),
    ]
