"""Operators act through the console under the same roles and dual control as on the command line."""

import pytest

from tests.integration.holdfast.console.books import a_message
from tests.integration.holdfast.console.office import text_of, value_of

CLAWBACK = "/actions/clawback?shop=lantern&seller=s-3"


def proposed(response):
    """Return the number of the proposal that an action became."""
    assert response.url.path == "/proposal", text_of(response)
    assert "Awaits approval" in response.text, text_of(response)
    return response.url.params["id"]


def clawbacks(office, why):
    return office.harness.execute(
        "SELECT amount_minor, operator, second_operator FROM claims WHERE reason = :why", why=why
    )


def test_an_amount_is_typed_in_major_units_shown_and_booked_once(office, ada):
    review = ada.submit(CLAWBACK, amount="10.5", currency="EUR", why="once")
    assert "Amount 10.50 EUR" in text_of(review)
    assert clawbacks(office, "once") == []
    token = value_of(review, "token")
    done = ada.submit("/confirm", token=token, amount="99")
    assert done.url.path == "/seller"
    assert "Done: clawed back 10.50 EUR" in text_of(done)
    assert ada.submit("/confirm", token=token, amount="98").status_code == 409
    assert clawbacks(office, "once") == [(1_050, "ada", None)]


def test_confirmation_token_is_refused_in_another_session(ada, ben):
    token = value_of(ada.submit(CLAWBACK, amount="1", currency="EUR", why="not ben's"), "token")
    assert ben.submit("/confirm", token=token).status_code == 409


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"amount": "10,50"}, "Amount in EUR: write it like 10.50"),
        ({"amount": "-1"}, "Amount in EUR: write it like 10.50"),
        ({"amount": "1.500"}, "EUR has 2 digits after the point"),
        ({"amount": "0"}, "an amount must be from 1"),
        ({"amount": "1.5", "currency": "JPY"}, "JPY has 0 digits after the point"),
        ({"currency": "EURO"}, "must be an ISO 4217 code"),
        ({"why": " "}, "Reason: fill it in."),
        ({"order": "é"}, "Order: must be 1 to 64 printable ASCII characters"),
    ],
)
def test_invalid_value_is_explained_and_the_form_keeps_its_input(ada, changes, message):
    form = {"amount": "7.25", "currency": "EUR", "why": "kept"} | changes
    response = ada.submit(CLAWBACK, **form)
    assert response.status_code == 422, text_of(response)
    assert message in text_of(response), text_of(response)
    assert value_of(response, "amount") == form["amount"]


def test_refused_command_returns_to_the_form_with_its_input(ada):
    response = ada.run(CLAWBACK, amount="1", currency="USD", why="other currency")
    assert response.status_code == 422
    assert "has EUR only" in text_of(response)
    assert value_of(response, "why") == "other currency"


def test_approval_needs_a_second_finance_operator_their_password_and_a_matching_preview(
    office, ada, ben, sam
):
    number = proposed(ada.run(CLAWBACK, amount="1200", currency="EUR", why="fraud"))
    assert "Claw back the money #" in ben.read("/approvals")
    assert "Amount 1,200.00 EUR" in ben.read(f"/proposal?id={number}")
    assert "You cannot approve your own proposal" in ada.read(f"/proposal?id={number}")
    refusals = {
        "your own": ada.approve(number, office.ada.password),
        "finance": sam.approve(number, office.sam.password),
        "Wrong login or password": ben.approve(number, office.ada.password),
        "not what was shown": ben.approve(number, office.ben.password, digest=""),
    }
    for message, response in refusals.items():
        alert = response.text.partition('role="alert">')[2].partition("</p>")[0]
        assert response.status_code >= 400, alert
        assert message in alert, alert
    assert clawbacks(office, "fraud") == []
    approved = text_of(ben.approve(number, office.ben.password, why="checked"))
    assert "is approved and executed" in approved
    assert "Approved by ben" in approved
    assert clawbacks(office, "fraud") == [(120_000, "ada", "ben")]
    assert "fraud ada ben" in sam.read("/activity?operator=ben")
    assert "Approved by ben" in sam.read("/approvals?state=decided")


def test_support_role_can_only_propose_and_a_rejection_is_final(office, ben, sam):
    number = proposed(sam.run(CLAWBACK, amount="0.01", currency="EUR", why="by support"))
    assert "Rejected by ben" in text_of(ben.submit(f"/proposal/reject?id={number}", why="no evidence"))
    late = ben.submit(f"/proposal/approve?id={number}", password=office.ben.password, digest="x")
    assert late.status_code == 409
    assert clawbacks(office, "by support") == []


def test_proposal_shows_old_and_new_values_and_masks_accounts_elsewhere(office, ben):
    """Only the page of an open proposal shows the full account number."""
    effect = """[{"action": "shop_added", "subject": "lantern",
                  "details": {"before": {"fee_bps": 250, "funding": "a"},
                              "after": {"fee_bps": 300, "funding": "a"}}},
                 {"action": "shop_exposure_changed", "subject": "lantern",
                  "details": {"currency": "JPY", "before": null, "after": 5000000}},
                 {"action": "bank_account_added", "subject": "sim",
                  "details": {"account": "NL91ABNA0417164300"}}]"""
    number = office.harness.value(
        """INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                  expires_at, takes_role, effect)
           VALUES ('shop add', '{"account": "NL91ABNA0417164300"}', '', false, 'proposed', 'ada', 'x',
                   now() + interval '1 hour', '{admin}', CAST(:effect AS jsonb)) RETURNING proposal_id""",
        effect=effect,
    )
    text = ben.read(f"/proposal?id={number}")
    assert "Old value New value Fee 2.5% 3% Shop exposure changed" in text
    assert "Value not set 5,000,000 JPY" in text
    assert "Whole number NL91ABNA0417164300" in text
    assert "NL91ABNA" not in ben.read("/approvals")
    ben.submit(f"/proposal/reject?id={number}")
    text = ben.read(f"/proposal?id={number}")
    assert text.count("NL91…4300") == 2
    assert "NL91ABNA" not in text


def test_one_operator_freezes_a_seller_but_unfreezing_and_unlocking_need_two(office, ben, sam):
    seller = "shop=lantern&seller=s-4"
    assert "The seller is frozen since" in text_of(
        sam.run(f"/actions/freeze?{seller}", reason="legal", why="court")
    )
    ben.approve(proposed(sam.run(f"/actions/unfreeze?{seller}", why="lifted")), office.ben.password)
    office.harness.execute(
        "UPDATE sellers SET locked_by_failures = true, failed_attempts = 9 WHERE seller_id = 's-4'"
    )
    text = sam.read("/seller?shop=lantern&id=s-4")
    assert "is frozen since" not in text
    assert "is locked after 9 wrong passwords" in text
    assert "Seller s-4 9 wrong passwords" in sam.read("/todo?kind=locked_sellers")
    ben.approve(proposed(sam.run(f"/actions/unlock?{seller}", why="verified")), office.ben.password)
    assert "is locked after" not in sam.read("/seller?shop=lantern&id=s-4")


def test_erasing_a_seller_needs_two_operators_and_no_open_business(office, ben, sam):
    refused = sam.submit("/actions/seller-erase?shop=lantern&seller=s-3", why="requested")
    if 'name="token"' in refused.text:
        refused = sam.submit("/confirm", token=value_of(refused, "token"))
    assert "cannot be erased yet" in text_of(refused)
    seller = office.harness.a_seller(office.harness.platform("lantern"))
    page = f"/seller?shop=lantern&id={seller}"
    assert "/actions/seller-erase" in sam.get(page).text
    number = proposed(sam.run(f"/actions/seller-erase?shop=lantern&seller={seller}", why="requested"))
    assert "was erased" not in sam.read(page)
    ben.approve(number, office.ben.password)
    assert "The seller was erased" in sam.read(page)


def test_withdrawal_over_its_limit_needs_two_operators_and_their_passwords(office, ada, ben):
    path = "/actions/approve-withdrawal?shop=lantern&withdrawal=w-90"
    proposed(ada.run(path, office.ada.password, why="known seller"))
    for password in ("", office.ada.password):
        assert "Wrong login or password." in text_of(ben.run(path, password, why="agreed"))
    assert "needs review" in ada.read("/withdrawal?shop=lantern&id=w-90")
    assert ben.run(path, office.ben.password, why="agreed").url.path == "/withdrawal"
    text = ada.read("/withdrawal?shop=lantern&id=w-90")
    assert "about to go to the bank" in text
    assert "agreed to approve the withdrawal" in text


def test_credits_in_suspense_are_matched_and_returned(office, ada, ben):
    form = {"shop": "lantern", "order": "o-2000", "why": "typo"}
    assert "In suspense 184.50 EUR" in text_of(ada.submit("/actions/match?bank=sim&entry=L-900", **form))
    assert ada.run("/actions/match?bank=sim&entry=L-900", **form).url.path == "/suspense"
    assert "It belongs to order o-2000" in ada.read("/entry?bank=sim&id=L-900")
    ben.approve(
        proposed(ada.run("/actions/return?bank=sim&entry=L-901", why="not ours")), office.ben.password
    )
    assert office.harness.execute("SELECT amount_minor FROM credit_returns") == [(7_700,)]


def test_support_pauses_payouts_and_finance_resumes_them(office, ada, sam):
    assert "All shops sam incident" in text_of(sam.run("/actions/pause", why="incident"))
    assert "Resume paused payouts" in ada.read("/")
    assert "Payouts are paused" in ada.read("/seller?shop=lantern&id=s-1")
    ada.approve(proposed(sam.run("/actions/resume", why="over")), office.ada.password)
    assert "Not paused" in ada.read("/bank")


def test_release_pause_stays_on_the_to_do_list_until_resumed(office, ada, sam):
    paused = sam.run("/actions/releases-pause", shop="lantern", why="its site is down")
    assert "lantern Paused by sam: its site is down" in text_of(paused)
    assert 'href="/actions/releases-resume?shop=lantern"' in paused.text
    assert "Resume paused releases" in ada.read("/")
    resuming = sam.run("/actions/releases-resume?shop=lantern", shop="lantern", why="it is back")
    ada.approve(proposed(resuming), office.ada.password)
    assert "Resume paused releases" not in ada.read("/")


def test_a_quarantined_message_is_discarded(office, sam):
    record = a_message(office.harness, body=b"to discard")
    assert "Message discarded sam spam" in text_of(sam.run(f"/actions/discard?id={record}", why="spam"))
    assert record in sam.get("/quarantine?state=closed").text
    assert record not in sam.get("/quarantine").text
