import "pe"

rule first_NNNNNNNNNNNN {
    meta:
        description = "Seen since May"
    strings:
        $a = "first.example"
    condition:
        $a
}

rule second_NNNNNNNNNNNN {
    condition:
        pe.is_pe
}
