"""The base class for the `data` of every event that Holdfast publishes."""

from typing import ClassVar

from pydantic import BaseModel, ConfigDict


class OutgoingData(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    TYPE: ClassVar[str]
