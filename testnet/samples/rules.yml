title: Beacon of a fictional loader
id: 7c2f6a54-3b1e-4d8a-9f40-5e6d7c8b9a01
name: loader_beacon
status: experimental
license: CC0-1.0
tags:
    - tlp.green
logsource:
    category: dns
detection:
    selection:
        query|endswith: beacon.loader.example
    condition: selection
level: high
---
title: Repeated beacons of a fictional loader
tags:
    - tlp.green
correlation:
    type: event_count
    rules:
        - loader_beacon
    group-by:
        - src_ip
    timespan: 10m
    condition:
        gte: 5
---
title: Second stage, known from one source only
id: 7c2f6a54-3b1e-4d8a-9f40-5e6d7c8b9a02
tags:
    - tlp.red
logsource:
    category: process_creation
detection:
    selection:
        CommandLine|contains: red-canary
    condition: selection
