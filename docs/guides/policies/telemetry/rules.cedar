// This is about other hubs. Constituents and our own tools still get the telemetry that the baseline allows them.
@except("exits")
@id("telemetry-never-leaves")
@words("raw telemetry never leaves the country, not even with --to")
forbid (principal, action == Action::"release", resource)
when { resource.kind == "telemetry" && principal.country != context.ownCountry };
