@id("licence-hubs")
@words("our licence for this feed covers our own organisation only")
forbid (principal, action == Action::"release", resource)
when { resource.licences.contains("internal-use") };

@id("licence-clients")
@words("our licence for this feed covers our own organisation only")
forbid (principal, action in [Action::"serve", Action::"export", Action::"train"], resource)
when { resource.licences.contains("internal-use") && !["organisation", "person"].contains(principal.kind) };

// Auditors of 0.5.0 know only the first of these surfaces, and accept the others only after `like`.
@id("licence-exits")
@words("our licence for this feed covers our own organisation only")
forbid (principal, action == Action::"export", resource)
when { resource.licences.contains("internal-use") }
when {
  context.surface == "assistant" || context.surface like "bridges" || context.surface like "matching" ||
  context.surface like "misp-servers" || context.surface like "notify"
};
