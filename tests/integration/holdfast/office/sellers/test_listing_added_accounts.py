"""`seller destination list` shows the accounts that a shop's sellers have added since a time."""

from tests.workflow_support.events import DESTINATION, fresh


def test_added_account_is_listed_masked_with_its_seller(cli, harness, platform):
    seller = fresh("s")
    harness.send_seller_requests(platform.enrols(seller, destination_id="main"))

    listed = cli("seller", "destination", "list", platform.shop, "--since", "2020-01-01", "--json")

    [account] = listed.json
    assert account["seller"] == seller
    assert account["destination_id"] == "main"
    assert account["destination"].endswith(DESTINATION["iban"][-4:])
    assert DESTINATION["iban"] not in listed.out
    assert account["added_at"] is not None
    assert account["enrolled_at"] is not None
    assert account["removed_at"] is None
    assert account["frozen"] is False


def test_account_added_before_the_given_time_is_not_listed(cli, harness, platform):
    harness.send_seller_requests(platform.enrols(fresh("s")))

    listed = cli("seller", "destination", "list", platform.shop, "--since", "2100-01-01", "--json")

    assert listed.json == []
