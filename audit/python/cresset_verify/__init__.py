"""An independent verifier of Cresset audit bundles. Section numbers refer to `protocol-spec`."""
