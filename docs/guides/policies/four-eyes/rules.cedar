@id("four-eyes")
@words("TLP:AMBER+STRICT and TLP:RED: a second person has to approve it")
@obligation("second-person")
permit (principal is Hub, action == Action::"oblige", resource)
when { ["AMBER+STRICT", "RED"].contains(resource.tlp) };
