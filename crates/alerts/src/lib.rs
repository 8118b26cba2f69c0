//! Alerts, acknowledgements, early warnings and requests for information.
