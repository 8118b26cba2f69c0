"""The command line. Options and exit codes are those of `cresset-audit replay`."""

import argparse
import json
import re
import sys
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from . import exhibit
from .incremental import VERDICTS, Series
from .operations import HubOperations
from .replay import LogSummary, Result, replay
from .request import Request
from .rosters import CHAIN_BYTES_MAX, Chain
from .sources import Unreadable, locate
from .verdict import Fault, Verdict

USAGE_ERROR = 2
NOT_PROVEN = 9
FINDINGS_SHOWN = 50
LAST_DATE = 253_402_207_200
NOT_CHECKED = "Not checked: that Cedar gives the recorded answers. See README.md for the rest."


def consortium_id(text: str) -> bytes:
    try:
        digits = text if re.fullmatch("[0-9a-fA-F]{64}", text) else Path(text).read_text().strip()
        if len(value := bytes.fromhex(digits)) == 32:
            return value
    except (OSError, ValueError):
        pass
    raise argparse.ArgumentTypeError("expected 64 hexadecimal digits, or a file that holds them")


def roster_file(path: str) -> Chain:
    try:
        with Path(path).open("rb") as stream:
            return Chain.of_file(stream.read(min(Path(path).stat().st_size, CHAIN_BYTES_MAX)))
    except (OSError, Fault) as error:
        raise argparse.ArgumentTypeError(f"{path} is not a roster file that verifies: {error}") from error


def point_in_time(text: str) -> int:
    # `cresset-audit` reads four digits as a year.
    if text.isdecimal() and len(text) != 4:
        return int(text)
    time = datetime.fromisoformat(text)
    if time.tzinfo is None:
        raise argparse.ArgumentTypeError("the time needs a zone, as in 2026-03-31T23:59:59Z")
    return int(time.timestamp())


def to_json(result: Result) -> dict[str, object]:
    return {
        "verdict": result.verdict.label,
        "exit_code": result.verdict.exit_code,
        "logs": [asdict(log) | {"verdict": log.verdict.label} for log in result.logs],
        "notices": [notice.to_json() for notice in result.notices],
        "suspensions": [suspension.to_json() for suspension in result.suspensions],
        "operations": [hub.to_json() for hub in result.operations],
        "findings": [{"verdict": f.verdict.label, "where": f.where, "what": f.what} for f in result.findings],
    }


def when(seconds: int) -> str:
    """Formats a time in RFC 3339 if it is in range; a leaf can claim any time."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}" if seconds <= LAST_DATE else str(seconds)


def confirmation(log: LogSummary) -> str:
    """Describes the confirmation rule, how far the log meets it, and what to do."""
    if log.states_needed is None:
        remedy = "`--confirmed-by any` accepts one confirmation" if log.other_states else "nobody can confirm it"
        text = f"a quorum needs two other Member States, and there are {log.other_states}: {remedy}"
        if log.confirmed_until is not None:
            text += f"; earlier rosters confirm everything logged until {when(log.confirmed_until)}"
        return text
    text = f"{log.states_needed} of {log.other_states} other Member States must confirm a leaf"
    until = None if log.confirmed_until is None else when(log.confirmed_until)
    if until:
        text += f"; they have for everything logged until {until}"
    if log.confirmed_size < log.size_in_scope:
        text += "; ask for a new export" + (f", or use `--until {until}`" if until else "")
    return text


def describe_operations(hub: HubOperations) -> list[str]:
    lines = [f"operation of {hub.hub}" + (", as far as its records are shown" if hub.partial else "")]
    for event in hub.events:
        details = "".join(f", {name} {value}" for name, value in event.members.items())
        lines.append(f"  {when(event.time)}: {event.kind}{details}")
    return lines + [f"  {name.replace('_', ' ')}: {count}" for name, count in hub.actions.items()]


def to_text(result: Result) -> str:
    lines = [result.verdict.label]
    lines += [f"  {f.verdict.label}: {f.where}: {f.what}" for f in result.findings[:FINDINGS_SHOWN]]
    if len(result.findings) > FINDINGS_SHOWN:
        lines.append(f"  and {len(result.findings) - FINDINGS_SHOWN} more findings: see --json")
    lines += [f"  {when(n.start)} to {when(n.end)}: {n.text}" for n in result.notices + result.suspensions]
    for log in result.logs:
        scope = f"{log.size_in_scope} in scope" if log.in_scope else "not in scope"
        lines.append(f"{log.origin}: {log.size} leaves, {log.confirmed_size} confirmed, {scope}")
        if log.in_scope:
            lines.append(f"  {confirmation(log)}")
        if log.history:
            lines.append(f"  history for new members: {len(log.history)} releases, which --json lists")
    for hub in result.operations:
        lines += describe_operations(hub)
    return "\n".join([*lines, NOT_CHECKED])


def check_series(options: argparse.Namespace) -> int:
    series = Series(options.consortium, options.now or int(datetime.now(UTC).timestamp()))
    series.read(sorted(file for folder in options.bundles for file in folder.glob("*.tar") if file.is_file()))
    found = sorted(series.findings(options.max_age_hours * 3600))
    worst = max((VERDICTS[kind] for kind, _, _ in found if kind in VERDICTS), default=Verdict.WITNESSED)
    verdict = worst.label if worst else "CONSISTENT"
    logs = series.summaries()
    if options.json:
        findings = [{"kind": kind, "subject": subject, "what": what} for kind, subject, what in found]
        print(json.dumps({"verdict": verdict, "exit_code": worst.exit_code, "findings": findings, "logs": logs}))
    else:
        lines = [f"  {kind.upper()} {subject}: {what}" for kind, subject, what in found]
        lines += [f"{log['origin']}: {log['size']} leaves, {log['confirmed_size']} confirmed" for log in logs]
        print("\n".join([verdict, *lines, NOT_CHECKED]))
    return worst.exit_code


def check_exhibit(options: argparse.Namespace) -> int:
    try:
        result: dict[str, Any] = exhibit.verify(exhibit.read(options.bundles[0]), options.consortium)
    except Unreadable as error:
        print(f"cresset-verify: {error}", file=sys.stderr)
        return USAGE_ERROR
    if options.json:
        print(json.dumps(result, indent=2))
    elif result["proven"]:
        print(f"PROVEN: the hubs have signed these records of the object {result['object']}.")
        for fact in result["facts"]:
            version = "" if fact["version"] is None else f", version {fact['version']}"
            what = "".join(filter(str.isprintable, f"{fact['event']} {fact['detail']}"))
            print(f"{when(fact['time'])}  {fact['hub']}{version}: {what.rstrip()}")
        print("This shows what was logged, not that nothing else was. Time stamps were not checked.")
    else:
        print(f"NOT PROVEN: {result['reason']}")
    return 0 if result["proven"] else NOT_PROVEN


def main() -> int:
    parser = argparse.ArgumentParser(prog="cresset-verify", description="Verify Cresset audit bundles, offline.")
    add = parser.add_argument
    add("bundles", metavar="BUNDLE", nargs="+", type=Path, help="what `cresset audit export` wrote, or a folder of archives")
    add("--consortium", metavar="ID", type=consortium_id, help="from a source that you trust: hexadecimal, or a file")
    add("--confirmed-by", choices=["any", "majority", "full"], default="majority", help="of the other Member States")
    add("--public-only", action="store_true", help="audit only the public records")
    add("--since", metavar="TIME", type=point_in_time, help="start of the audited period")
    add("--until", metavar="TIME", type=point_in_time, help="end of the audited period (RFC 3339, or Unix time)")
    add("--hub", action="append", default=[], help="the audited hub: domain, country or id")
    add("--concerning", metavar="HUB", action="append", default=[], help="accept bundles limited to this hub")
    add("--partner-roster", metavar="FILE", type=roster_file, action="append", default=[], help="to verify imports")
    add("--json", action="store_true", help="print the result as JSON")
    add("--exhibit", action="store_true", help="check one exhibit in place of bundles, like `cresset-audit verify`")
    add("--incremental", action="store_true", help="check directories of bundles, like `cresset-audit watch --once`")
    add("--now", metavar="TIME", type=point_in_time, help="with --incremental: use this time instead of the clock")
    add("--max-age-hours", metavar="HOURS", type=int, default=3, help="with --incremental: when a hub is overdue")
    options = parser.parse_args()
    if options.exhibit:
        others = vars(options).keys() - {"exhibit", "bundles", "consortium", "json"}
        has_others = any(getattr(options, name) != parser.get_default(name) for name in others)
        if not options.consortium or len(options.bundles) != 1 or has_others:
            parser.error("--exhibit needs one file and --consortium, and takes only --json")
        return check_exhibit(options)
    if options.incremental:
        if not options.consortium or not all(path.is_dir() for path in options.bundles):
            parser.error("--incremental needs --consortium, and directories that hold the bundles")
        of_replay = ("confirmed_by", "public_only", "since", "until", "hub", "concerning", "partner_roster")
        if any(getattr(options, name) != parser.get_default(name) for name in of_replay):
            parser.error("--incremental takes only --consortium, --now, --max-age-hours and --json")
        return check_series(options)
    request = Request(
        options.consortium,
        options.confirmed_by,
        options.public_only,
        options.until,
        options.hub,
        options.since,
        options.concerning,
    )
    try:
        result = replay([locate(path) for path in options.bundles], request, options.partner_roster)
    except Unreadable as error:
        print(f"cresset-verify: {error}", file=sys.stderr)
        return USAGE_ERROR
    print(json.dumps(to_json(result), indent=2) if options.json else to_text(result))
    return result.verdict.exit_code
