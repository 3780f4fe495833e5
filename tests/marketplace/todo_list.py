"""The console's to-do list, read as an operator's browser shows it."""

from dataclasses import dataclass
from decimal import Decimal
from urllib.parse import parse_qsl, urlsplit

import httpx
from lxml import html


@dataclass(frozen=True)
class Case:
    """One row of a list: its text, its amount, and the values with which its forms are filled."""

    text: str
    amount: int | None
    target: dict

    @property
    def options(self):
        return [f"--{name}={value}" for name, value in self.target.items()]


class TodoList:
    def __init__(self, url, login):
        self._browser = httpx.AsyncClient(base_url=url, timeout=60, trust_env=False, follow_redirects=True)
        self._login = login

    async def close(self):
        await self._browser.aclose()

    async def _page(self, path, **query):
        return html.fromstring(await self.download(path, **query))

    async def download(self, path, **query):
        response = (await self._browser.get(path, params=query)).raise_for_status()
        if response.url.path == "/login":
            [token] = html.fromstring(response.text).xpath("//input[@name='csrf']/@value")
            (await self._browser.post("/login", data={"csrf": token, **self._login})).raise_for_status()
            response = (await self._browser.get(path, params=query)).raise_for_status()
        return response.text

    async def kinds(self):
        """Return the title of each item, by its kind or by the screen that it links to."""
        links = (await self._page("/")).xpath("//ul[@class='tasks']/li/div/a")
        titles = {}
        for link in links:
            url = urlsplit(link.get("href"))
            kind = dict(parse_qsl(url.query)).get("kind", url.path)
            titles[kind] = link.text
        return titles

    async def cases(self, kind):
        return [_read_case(row) for row in (await self._page("/todo", kind=kind)).xpath("//tbody/tr")]


def _read_case(row):
    forms = [urlsplit(href) for href in row.xpath(".//a/@href") if href.startswith("/actions/")]
    cells = [" ".join(cell.text_content().split()) for cell in row.xpath("td")]
    amounts = [cell.removesuffix("EUR").replace(",", "") for cell in cells if cell.endswith("EUR")]
    return Case(
        " | ".join(cells),
        int(Decimal(amounts[-1].replace("\N{MINUS SIGN}", "-")) * 100) if amounts else None,
        dict(parse_qsl(forms[0].query)) if forms else {},
    )
