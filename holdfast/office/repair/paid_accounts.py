"""Find the seller's bank account to which the bank has paid a lost payout."""

from accounting.actions.context import CommandSession
from accounting.errors import CommandFailed
from workers.business_keys import SellerKey
from workers.payout.bank import BankUnavailable, HttpBank
from workers.payout.identity.destinations.accounts import read_account_numbers


def find_paid_destinations(
    session: CommandSession, end_to_end_id: str, seller: SellerKey
) -> list[str] | None:
    """
    Return the seller's destinations that have a transfer's account; removed ones come last.

    Return None if the bank cannot compare accounts, or retention has erased the payee.

    Raises:
        CommandFailed: the bank gives no valid response.
    """
    with session.engine.connect() as connection:
        numbers = read_account_numbers(connection, session.vault, seller)
    settings = session.settings
    bank = HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds)
    try:
        paid = bank.match_payee(end_to_end_id, list(numbers.values()))
    except BankUnavailable as error:
        raise CommandFailed(f"{error}: start the bank connector, or check HOLDFAST_BANK_URL") from error
    finally:
        bank.close()
    if paid is None:
        return None
    return [destination_id for destination_id, number in numbers.items() if number in paid]
