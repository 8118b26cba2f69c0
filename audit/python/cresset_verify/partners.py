"""The roster's partner entries (18.1), and the partners' own roster chains (step 14 of 10.4)."""

from collections.abc import Iterable
from dataclasses import dataclass

from . import cbor
from .bundle import Bundle
from .roster_rules import ACTIVE, ROLE
from .rosters import CHAIN_BYTES_MAX, Chain
from .shapes import Hub, Partner, PartnerList, RosterBody
from .verdict import Fault, Findings, Verdict, require

BRIDGE, AIR_GAP = 0, 1
CEILING_MAX = {BRIDGE: 2, AIR_GAP: 3}
GRACE_SECONDS = 300


def link_of(hub: Hub) -> int:
    return BRIDGE if "bridge" in hub.roles else AIR_GAP


def entries(body: RosterBody) -> list[Partner]:
    """A malformed list means no partners."""
    try:
        partners = cbor.read(PartnerList, {0: body.partners}).partners
    except Fault:
        return []
    names = [partner.name for partner in partners]
    rules = (
        len(cbor.encode(body.partners)) <= 2**16,
        cbor.ascending(names) and all(map(ROLE.fullmatch, names)),
        len({partner.consortium for partner in partners}) == len(partners),
        all(partner.ceiling <= CEILING_MAX[partner.link] for partner in partners),
    )
    return partners if all(rules) else []


@dataclass
class Occasion:
    """When a hub logged an import or an export."""

    hub: bytes
    time: int
    known: int
    """The newest roster version that the hub must have adopted by then."""


class Agreements:
    def __init__(self, chain: Chain) -> None:
        self.consortium = chain.consortium
        self.versions = [(roster.body, entries(roster.body)) for roster in chain.in_force]
        self.chains: dict[bytes, Chain] = {}

    def read_chains(self, bundles: list[Bundle], given: Iterable[Chain], findings: Findings) -> None:
        """Reads the roster chains in the bundles, and those that the auditor supplied."""
        for consortium in sorted({partner.consortium for _, partners in self.versions for partner in partners}):
            path = f"partners/{consortium.hex()}.cbor"
            for bundle in bundles:
                with findings.step(path):
                    if (data := bundle.unlisted(path, CHAIN_BYTES_MAX)) is not None:
                        chain = Chain.of_file(data)
                        require(chain.consortium == consortium, "it is the roster of another consortium")
                        self._add(chain)
        for chain in given:
            with findings.step("a partner's roster"):
                self._add(chain)

    def _add(self, chain: Chain) -> None:
        both = self.chains.get(chain.consortium, chain), chain
        short, long = sorted(both, key=lambda chain: (len(chain.versions), len(chain.digests)))
        self.chains[chain.consortium] = long
        require(short.digests <= long.digests, "the partner has two rosters of one version", Verdict.DIVERGED)

    def permit(self, occasion: Occasion, consortium: bytes) -> Partner:
        """The entry with the highest ceiling that permits the transfer."""
        usable = [
            partner
            for hub, partners in self._followed(occasion)
            for partner in partners
            if (partner.consortium, partner.hub, partner.link) == (consortium, hub.id, link_of(hub))
            and hub.status == ACTIVE
            and consortium != self.consortium
        ]
        require(usable, "the roster has no entry that this hub can use for that partner")
        in_force = [partner for partner in usable if occasion.time < partner.until + GRACE_SECONDS]
        require(in_force, "the agreement had ended")
        return max(in_force, key=lambda partner: partner.ceiling)

    def has_role_for(self, occasion: Occasion, link: int) -> bool:
        return any(link_of(hub) == link for hub, _ in self._followed(occasion))

    def _followed(self, occasion: Occasion) -> list[tuple[Hub, list[Partner]]]:
        """The hub's entry and the partners in each version that it may have followed."""
        return [
            (hub, partners)
            for body, partners in self.versions
            if body.version == occasion.known
            or (body.version > occasion.known and body.issued <= occasion.time + GRACE_SECONDS)
            for hub in body.hubs
            if hub.id == occasion.hub
        ]
