"""Who was given an attachment, and who was served its content (20.4, and step 13 of 10.4)."""

from collections import defaultdict
from dataclasses import dataclass, field

from .shapes import Fetch

MEDIA_TYPE = "application/vnd.cresset.attachment+json"


@dataclass
class Given:
    """The views and recipients of one RELEASE."""

    views: int
    """The views that are not withdrawn."""
    hubs: frozenset[bytes] | None = None
    """None if its decision table is absent or invalid."""
    may_be_attachment: bool = True

    def permits(self, hub: bytes) -> bool:
        return self.may_be_attachment and self.views > 0 and (self.hubs is None or hub in self.hubs)


@dataclass
class Attachments:
    """The releases of one log so far."""

    releases: defaultdict[bytes, list[Given]] = field(default_factory=lambda: defaultdict(list))
    """By object."""
    views: dict[int, Given] = field(default_factory=dict)
    """By the leaf of a view that is not withdrawn."""
    unexplained: list[tuple[int, Fetch, bool]] = field(default_factory=list)
    """Fetch records that no RELEASE before them permits: the leaf, the share, and whether all before it is shown."""

    def withdraw(self, view: int) -> None:
        if given := self.views.pop(view, None):
            given.views -= 1

    def permits(self, fetch: Fetch) -> bool:
        return any(given.permits(fetch.hub) for given in self.releases.get(fetch.uuid, []))
