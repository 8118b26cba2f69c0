title: Beacon NNNNNNNNNNNN
description: Seen since May
logsource:
    category: dns
detection:
    selection:
        query: first.example
    condition: selection
---
title: Second stage NNNNNNNNNNNN
logsource:
    category: dns
detection:
    selection:
        query: second.example
    condition: selection
