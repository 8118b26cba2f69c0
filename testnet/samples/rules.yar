/*
   Rules for a fictional loader. Licence: CC0-1.0
   TLP:GREEN
*/

import "pe"

rule Example_Loader
{
    meta:
        description = "A loader with its beacon address"
    strings:
        $beacon = "beacon.loader.example" ascii wide
    condition:
        $beacon or pe.exports("ExampleLoaderMain")
}

// Known from one source only.
private rule Example_Second_Stage
{
    meta:
        tlp = "red"
    strings:
        $marker = "red-canary"
    condition:
        $marker
}

rule Example_Chain
{
    condition:
        Example_Loader and Example_Second_Stage
}
