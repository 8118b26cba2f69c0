@id("estonia-reviewed") @review("true") @words("a person looks at everything from EE")
forbid (principal, action == Action::"admit", resource) when { principal.country == "EE" };
