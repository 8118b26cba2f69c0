// For the consortium's bundle. A bridge passes none of this on; with these rules it does not get it either.

@id("bridge-no-victims")
@words("identifies a victim or bystander: never to a bridge, not even in our own country")
forbid (principal, action == Action::"release", resource)
when { principal.roles.contains("bridge") && ["victim", "bystander"].contains(resource.role) };

@id("bridge-no-telemetry")
@words("raw telemetry or a victim's notification: never to a bridge, not even with --to")
forbid (principal, action == Action::"release", resource)
when { principal.roles.contains("bridge") && resource.kind != "intelligence" };

@id("bridge-amber-at-most")
@words("a bridge gets TLP:AMBER at most")
forbid (principal, action == Action::"release", resource)
when { principal.roles.contains("bridge") && ["AMBER+STRICT", "RED"].contains(resource.tlp) };

@id("bridge-no-member-lists")
@words("the marking names hubs or groups, which mean nothing beyond a bridge")
forbid (principal, action == Action::"release", resource)
when {
  principal.roles.contains("bridge") &&
  (resource has groups || resource has releasableToHubs || !resource.notReleasableToHubs.isEmpty())
};
