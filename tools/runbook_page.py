"""
`python -m tools.runbook_page`: write each alert's entry of docs/runbook.md from its rule's description.

The entry is the first two paragraphs under the heading that the alert links to. The rest is hand-written.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from holdfast.monitoring.alert_texts import AlertText, all_alert_texts

PAGE = Path(__file__).parents[1] / "docs/runbook.md"
_HEADING = re.compile(r"^### (.+)\n", re.MULTILINE)
_ENTRY = re.compile(r"\n`Holdfast\w+`, \w+\. .*\n\n\*\*Action:\*\* .*\n")
_CITED_ENTRY = re.compile(r" \(runbook: ([^)]+)\)")
_CITED_PAGE = re.compile(r"docs/(([\w/-]+)\.md(?:#[\w-]+)?)")


def anchor_of(title: str) -> str:
    return re.sub(r"[^\w -]", "", title).lower().replace(" ", "-")


def _write_entry(alert: AlertText, titles: list[str]) -> str:
    def link_entry(cited: re.Match[str]) -> str:
        title = cited[1]
        if title not in titles:
            raise ValueError(f"{alert.name} cites '{title}', which is no heading of the runbook")
        anchor = anchor_of(title)
        return "" if anchor == alert.anchor else f" (see [{title}](#{anchor}))"

    entry = f"\n`{alert.name}`, {alert.severity}. {alert.meaning}\n\n**Action:** {alert.action}\n"
    return _CITED_PAGE.sub(r"[\2](\1)", _CITED_ENTRY.sub(link_entry, entry))


def with_entries(page: str, alerts: Iterable[AlertText]) -> str:
    """
    Return the page with the entry of each alert.

    Raises:
        ValueError: an alert links to a heading that the page lacks, or cites one.
    """
    introduction, *parts = _HEADING.split(page)
    titles = parts[::2]
    unwritten = {alert.anchor: alert for alert in alerts}
    written = [introduction]
    for title, section in zip(titles, parts[1::2], strict=True):
        written.append(f"### {title}\n")
        alert = unwritten.pop(anchor_of(title), None)
        if alert is None:
            written.append(section)
            continue
        old_entry = _ENTRY.match(section)
        hand_written = section[old_entry.end() :] if old_entry else section
        written += [_write_entry(alert, titles), hand_written]
    if unwritten:
        raise ValueError(f"docs/runbook.md: add a heading for #{', #'.join(unwritten)}")
    return "".join(written)


if __name__ == "__main__":
    PAGE.write_text(with_entries(PAGE.read_text(), all_alert_texts().values()))
