//! The outbound settings that every connector's configuration section has.

/// Declares a configuration section with its own fields followed by `ca`, `certificate`, `key`, `networks` and `proxy`, and gives it
/// the methods `egress` and `paths`. `paths:` names the section's own fields that hold a path.
///
/// A shared struct with `#[serde(flatten)]` would accept unknown keys and lose the positions of errors.
#[macro_export]
macro_rules! outbound_section {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident { $($fields:tt)* }
        $(paths: $($path:ident),+)?
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($fields)*
            /// The server's certificate or authority in PEM; the system's authorities if absent.
            $visibility ca: Option<::std::path::PathBuf>,
            /// Client certificate in PEM, followed by any intermediates.
            $visibility certificate: Option<::std::path::PathBuf>,
            /// The client certificate's key in PEM.
            $visibility key: Option<::std::path::PathBuf>,
            /// Non-public networks that the server may be in.
            #[serde(default)]
            $visibility networks: $crate::outbound::AllowList,
            /// HTTP proxy to use.
            $visibility proxy: Option<String>,
        }

        impl $name {
            /// How the server is reached.
            $visibility fn egress(&self) -> $crate::outbound::EgressSettings {
                $crate::outbound::EgressSettings {
                    ca: self.ca.clone(),
                    adds_system_authorities: false,
                    certificate: self.certificate.clone(),
                    key: self.key.clone(),
                    allow_list: self.networks.clone(),
                    proxy: self.proxy.clone(),
                }
            }

            /// The files and directories that the section names.
            $visibility fn paths(&mut self) -> Vec<&mut ::std::path::PathBuf> {
                let paths = [
                    self.ca.as_mut(),
                    self.certificate.as_mut(),
                    self.key.as_mut(),
                    $($(Option::<&mut ::std::path::PathBuf>::from(&mut self.$path),)+)?
                ];
                paths.into_iter().flatten().collect()
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use serde::Deserialize;
    use serde_json::json;

    outbound_section! {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Section {
            key_file: PathBuf,
        }
        paths: key_file
    }

    #[test]
    fn a_section_has_the_outbound_keys_and_refuses_unknown_ones() {
        let settings = json!({ "key_file": "a", "certificate": "b", "key": "c", "networks": ["10.1.2.3"] });
        let mut section: Section = serde_json::from_value(settings).unwrap();
        let egress = section.egress();
        assert_eq!((egress.ca, egress.certificate, egress.key), (None, Some("b".into()), Some("c".into())));
        assert_eq!(egress.allow_list.0[0].to_string(), "10.1.2.3/32");
        assert_eq!(section.paths().len(), 3);

        let error = serde_json::from_value::<Section>(json!({ "key_file": "a", "proxi": "b" })).unwrap_err();
        assert!(error.to_string().contains("unknown field `proxi`"), "{error}");
    }
}
