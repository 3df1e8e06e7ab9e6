//! Kerberos, delegation tokens, TLS and listed networks.
