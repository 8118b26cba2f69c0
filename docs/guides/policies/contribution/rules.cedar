@id("contributors-first")
@clause("4.10")
@words("TLP:AMBER or AMBER+STRICT by group: hubs that contribute themselves")
forbid (principal, action == Action::"release", resource)
when { resource.tlp like "AMBER*" && principal.contribution == 0 && !principal.named };
