"""Answers the requests for a dry run of an upload."""

from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from sqlalchemy import Engine

from banks.iso20022.added import preview_store
from banks.iso20022.added.delivery import Delivery
from banks.iso20022.added.dry_run import DryRun
from banks.iso20022.added.preview import Answer, Upload
from banks.iso20022.added.preview_store import PreviewRequest
from banks.iso20022.profile import Profile


class Previewer:
    """Use it in the reader's thread, so that no file is being read meanwhile."""

    def __init__(
        self,
        engine: Engine,
        profile: Profile,
        delivery: Delivery,
        catch_up: Callable[[], object],
        *,
        run: Callable[[DryRun], Answer],
    ) -> None:
        """`catch_up` does what the reader does before each file, and `run` makes the dry run."""
        self._engine = engine
        self._profile = profile
        self._delivery = delivery
        self._catch_up = catch_up
        self._run = run

    def answer_next(self) -> None:
        """Answer the oldest request; only one, so that files are read between two dry runs."""
        with self._engine.begin() as connection:
            found = preview_store.find_next_request(connection)
        if found is None:
            return
        preview_id, request = found
        answer = self._answer(request)
        with self._engine.begin() as connection:
            preview_store.write_answer(connection, preview_id, answer)

    def _answer(self, request: PreviewRequest) -> Answer:
        content = self._delivery.decrypt(request.sealed)
        if content is None:
            return Answer(refusal="the bank connector's signing key has changed", is_temporary=True)
        self._catch_up()
        upload = Upload(request.name, content, added_at=request.added_at, reply_key=request.reply_key)
        with TemporaryDirectory(prefix="holdfast-added-") as folder:
            return self._run(DryRun(upload, self._profile, self._delivery.terms, Path(folder)))
