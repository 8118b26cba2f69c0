// Our own constituents, mail and tools take part in the exercise.
@except("exits")
@id("exercise-players")
@words("exercise data: only the hubs that play")
forbid (principal, action == Action::"release", resource)
when { resource.exercise }
unless { principal.groups.contains("c7be2026c7be2026c7be2026c7be2026") };
