//! Sorts Mosquitto's options by what they apply to, and explains those that have no equivalent.

/// What an option applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// It starts a listener.
    NewListener,
    /// The listener that exists without a `listener` line.
    DefaultListener,
    /// The current listener.
    Listener,
    /// The current listener with `per_listener_settings`, and otherwise all listeners.
    Security,
    Global,
    /// It has no equivalent, for this reason.
    Unsupported(&'static str),
    /// Mosquitto has no such option. It may be a mistyped restriction, so it must not be skipped.
    Unknown,
}

/// Options that restrict clients in a way that the gateway cannot. Their listeners must refuse all clients.
pub(super) const RESTRICTIONS: [(&str, &str); 7] = [
    ("plugin", PLUGINS),
    ("auth_plugin", PLUGINS),
    ("global_plugin", PLUGINS),
    ("plugin_use", PLUGINS),
    ("mount_point", "mount points are not supported; separate the clients with an ACL file"),
    ("psk_hint", "TLS with pre-shared keys is not supported; use client certificates or passwords"),
    ("enable_proxy_protocol", "the PROXY protocol is not supported"),
];

/// The remaining options of Mosquitto 1.4 to 2.1.
const WITHOUT_EQUIVALENT: &str = "\
    allow_duplicate_messages allow_zero_length_clientid auth_plugin_deny_special_chars auto_id_prefix \
    check_retain_source disable_client_cert_date_checks enable_control_api ffdc_output global_max_clients \
    listener_auto_id_prefix max_log_entries max_topic_alias_broker memory_limit packet_buffer_size \
    proxy_protocol_v2_require_tls retain_expiry_interval retained_persistence retry_interval store_clean_interval \
    tls_engine tls_engine_kpass_sha1 tls_keyform trace_level trace_output upgrade_outgoing_qos websockets_headers_size";

const PLUGINS: &str = "plugins are not supported; move their users to a password file and an ACL file";
const BRIDGES: &str = "bridges are not converted; connect Enroute brokers with `peers`, or let a Mosquitto bridge \
                       connect to this broker";

pub(super) fn scope(name: &str) -> Scope {
    let reason = match name {
        "listener" => return Scope::NewListener,
        "port" | "bind_address" => return Scope::DefaultListener,
        "protocol"
        | "socket_domain"
        | "bind_interface"
        | "max_connections"
        | "mount_point"
        | "psk_hint"
        | "certfile"
        | "keyfile"
        | "cafile"
        | "capath"
        | "crlfile"
        | "tls_version"
        | "require_certificate"
        | "websockets_origin"
        | "use_identity_as_username"
        | "use_subject_as_username"
        | "use_username_as_clientid"
        | "plugin_use"
        | "listener_allow_anonymous"
        | "enable_proxy_protocol" => return Scope::Listener,
        "allow_anonymous" | "password_file" | "acl_file" | "plugin" | "auth_plugin" => return Scope::Security,
        "per_listener_settings"
        | "global_plugin"
        | "clientid_prefixes"
        | "persistence"
        | "persistence_location"
        | "persistent_client_expiration"
        | "max_inflight_messages"
        | "max_queued_messages"
        | "max_packet_size"
        | "message_size_limit"
        | "max_keepalive"
        | "max_topic_alias"
        | "global_max_connections"
        | "sys_interval" => {
            return Scope::Global;
        }
        "include_dir" => "Mosquitto ignores it in an included file",
        "pid_file" | "user" => "leave this to the service manager",
        "connection_messages" | "websockets_log_level" => "the broker logs to standard error; see --log",
        "autosave_interval" | "autosave_on_changes" | "persistence_file" => "every change is written to the log",
        "ciphers" | "ciphers_tls1.3" | "dhparamfile" => "only AEAD ciphers with forward secrecy are offered",
        "max_qos" | "maximum_qos" => "clients may use QoS 0, 1 and 2",
        "retain_available" => "retained messages are always available",
        "queue_qos0_messages" => "QoS 0 messages are not queued for disconnected clients",
        "max_queued_bytes" | "max_inflight_bytes" => "queues are limited by their number of messages",
        "set_tcp_nodelay" => "it is always on",
        "http_dir" => "the gateway serves no files",
        "psk_file" => "TLS with pre-shared keys is not supported",
        "plugin_load" => PLUGINS,
        "connection" | "address" | "addresses" | "topic" | "cleansession" | "clientid" | "username" | "password"
        | "idle_timeout" | "keepalive_interval" | "restart_timeout" | "round_robin" | "start_type" | "threshold"
        | "try_private" => BRIDGES,
        _ if ["bridge_", "local_", "remote_", "notification"].iter().any(|start| name.starts_with(start)) => BRIDGES,
        _ if name.starts_with("auth_opt_") || name.starts_with("plugin_opt_") => PLUGINS,
        _ if name.starts_with("log_") => "the broker logs to standard error; see --log",
        "accept_protocol_version" | "accept_protocol_versions" => "clients may use MQTT 3.1, 3.1.1 and 5",
        _ if WITHOUT_EQUIVALENT.split_whitespace().any(|known| known == name) => "Enroute has no such setting",
        _ => return Scope::Unknown,
    };
    Scope::Unsupported(reason)
}
