"""Downloads Adyen's settlement details reports, by rising batch number."""

from functools import partial
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import httpx

from banks.settlements.fetching import (
    TIMEOUT_SECONDS,
    BadReport,
    Fetch,
    FetchFailed,
    ProviderBusy,
    with_retries,
)

# So many numbers after the highest report are tried, so that a missing one does not hide the later ones.
_LOOK_AHEAD: Final = 5


def fetch_batches(fetch: Fetch, *, key: str, url: str, merchant_account: str, first_batch: int) -> None:
    """Deliver the report of each batch from `first_batch` that has none yet."""
    folder = f"{url}/reports/download/MerchantAccount/{quote(merchant_account, safe='')}"
    delivered = {int(settlement_id) for settlement_id in fetch.record.delivered if settlement_id.isdecimal()}
    number = first_batch
    highest = max([first_batch - 1, *delivered])
    missing: list[int] = []
    with httpx.Client(headers={"X-API-Key": key}, timeout=TIMEOUT_SECONDS) as client:
        while number <= highest + _LOOK_AHEAD:
            if number not in delivered:
                address = f"{folder}/settlement_detail_report_batch_{number}.csv"
                try:
                    if with_retries(partial(_download, client, address, fetch, number)):
                        highest = max(highest, number)
                    else:
                        missing.append(number)
                except BadReport as error:
                    # It does not extend the search: a login page would answer for every number.
                    fetch.problems.append(
                        f"batch {number}: {error}: generate it again, or raise --first-batch"
                    )
            number += 1
    if highest < first_batch and not (delivered or fetch.problems):
        raise FetchFailed(f"Adyen has no report of batch {first_batch}: check it and the merchant account")
    fetch.problems += [
        f"Adyen has later reports, but none of batch {batch_number}: generate it, or raise --first-batch"
        for batch_number in missing
        if batch_number < highest
    ]


def _download(client: httpx.Client, address: str, fetch: Fetch, number: int) -> bool:
    """Deliver a batch's report; return False if it does not exist."""
    try:
        with client.stream("GET", address) as response:
            status = response.status_code
            if status == HTTPStatus.NOT_FOUND:
                return False
            if status == HTTPStatus.TOO_MANY_REQUESTS or response.is_server_error:
                raise ProviderBusy(f"Adyen answers with status {status}")
            if status != HTTPStatus.OK:
                raise FetchFailed(f"Adyen answers with status {status}: check the key and its role")
            fetch.deliver(str(number), response.iter_bytes())
            return True
    except httpx.HTTPError as error:
        raise ProviderBusy(f"the download from Adyen failed ({type(error).__name__})") from None
