//! Password files and ACL files.

use super::{Device, Files, NOT_AUTHORIZED, PASSWORDS, login, reload};
use crate::mqtt::client::will;
use crate::site::{Site, Stream, user};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::Connect;

const ACL: &str = "user sha512\ntopic #\n\npattern own/%c/#\npattern deny own/%c/secret\n";

#[tokio::test]
async fn a_password_needs_its_user_and_never_counts_as_anonymous() {
    let passwords = Files::new("passwords").setting("password_file", PASSWORDS);
    for (more, anonymous) in [("", Some(Some(NOT_AUTHORIZED))), ("anonymous = true\n", None)] {
        let site = Site::mqtt(&format!("{passwords}{more}{}", user("ann", "token"))).await;
        let address = site.gateway.mqtt_address().unwrap();
        let refusal = async |user, password| Device::at(address, login("a", user, password)).await.err();
        for user in ["sha512", "pbkdf2", "long salt", "argon2id"].map(Some) {
            assert_eq!(refusal(user, Some("secret")).await, None, "{user:?}");
        }
        assert_eq!((refusal(Some("any"), Some("token")).await, refusal(None, None).await), (None, anonymous));
        for (user, password) in [(Some("pbkdf2"), Some("x")), (Some("pbkdf2"), None), (Some("x"), Some("secret"))] {
            assert_eq!(refusal(user, password).await, Some(Some(NOT_AUTHORIZED)), "{user:?} {password:?}");
        }
    }
    assert_eq!(Site::mqtt(&passwords).await.call("GET /status", "", "").await.status, 401);
}

#[tokio::test]
async fn an_acl_file_decides_each_delivery_over_mqtt_and_http() {
    let files = Files::new("acl");
    let acl = files.setting("acl_file", &format!("topic read own/#\ntopic deny own/+/secret\n{ACL}"));
    let site = Site::mqtt(&format!("anonymous = true\n{acl}{}", files.setting("password_file", PASSWORDS))).await;
    let (mut admin, mut pump) =
        (Device::new(&site, "x", Some("sha512")).await, Device::new(&site, "a", Some("pbkdf2")).await);
    pump.subscribe(&["#", "forbidden"], QoS::AtMostOnce).await;
    let mut stream = Stream::open(&site, "/v1/events?filter=TRUE", "").await;
    for topic in ["forbidden", "own/a/secret", "own/b/x", "own/a/x"] {
        assert!(admin.publish(topic).await);
    }
    assert_eq!(pump.client.message().await.topic, "own/a/x");
    assert_eq!(stream.json().await["attributes"]["topic"], "own/b/x");
    assert!(!pump.publish("own/b/x").await && !pump.publish("own/a/secret").await);
    for request in ["POST /v1/topics/own/a/x", "POST /v1/events"] {
        assert_eq!(site.call(request, "", "{}").await.status, 403, "{request}");
    }
}

#[tokio::test]
async fn a_member_of_a_group_does_not_take_the_messages_that_it_is_denied() {
    let files = Files::new("denied-member");
    let acl = files.setting("acl_file", "user sha512\ntopic #\nuser pbkdf2\ntopic #\ntopic deny jobs/secret\n");
    let site = Site::mqtt(&format!("{acl}{}", files.setting("password_file", PASSWORDS))).await;
    let mut denied = Device::new(&site, "denied", Some("pbkdf2")).await;
    let mut allowed = Device::new(&site, "allowed", Some("sha512")).await;
    let mut sender = Device::new(&site, "sender", Some("sha512")).await;
    for member in [&mut denied, &mut allowed] {
        member.subscribe(&["$share/workers/jobs/#"], QoS::AtLeastOnce).await;
    }
    for _ in 0..8 {
        assert!(sender.publish("jobs/secret").await);
        assert_eq!(allowed.client.message().await.topic, "jobs/secret");
    }
    assert!(denied.is_connected().await, "its next packet answers the ping");
}

#[tokio::test]
async fn a_member_of_a_group_that_loses_a_right_leaves_its_message_to_the_others() {
    let files = Files::new("narrowed-member");
    let acl = "user sha512\ntopic #\nuser pbkdf2\ntopic #\n";
    let settings = files.setting("acl_file", acl) + &files.setting("password_file", PASSWORDS);
    let site = Site::mqtt(&settings).await;
    let mut narrowed = Device::new(&site, "narrowed", Some("pbkdf2")).await;
    let mut allowed = Device::new(&site, "allowed", Some("sha512")).await;
    let mut sender = Device::new(&site, "sender", Some("sha512")).await;
    for member in [&mut narrowed, &mut allowed] {
        member.subscribe(&["$share/workers/jobs/#"], QoS::AtLeastOnce).await;
    }
    files.setting("acl_file", &format!("{acl}topic deny jobs/secret\n"));
    reload(&site, &settings);
    for _ in 0..4 {
        assert!(sender.publish("jobs/secret").await);
        assert_eq!(allowed.client.message().await.topic, "jobs/secret");
    }
    assert!(!narrowed.is_connected().await);
}

#[tokio::test]
async fn a_delayed_will_needs_the_right_when_it_is_due() {
    let files = Files::new("delayed-will");
    let settings = files.setting("acl_file", ACL) + &files.setting("password_file", PASSWORDS);
    let site = Site::mqtt(&settings).await;
    let (address, mut watcher) = (site.gateway.mqtt_address().unwrap(), Device::new(&site, "x", Some("sha512")).await);
    watcher.subscribe(&["own/#"], QoS::AtMostOnce).await;
    let mut devices = Vec::new();
    for (id, delay) in [("denied", 1), ("allowed", 2)] {
        let (last_will, login) = (Some(will(&format!("own/{id}"), delay)), login(id, Some("pbkdf2"), Some("secret")));
        devices.push(Device::at(address, Connect { last_will, session_expiry_interval_secs: 9, ..login }).await);
    }
    files.setting("acl_file", &format!("{ACL}pattern deny own/denied"));
    reload(&site, &settings);
    drop(devices);
    assert_eq!(watcher.client.message().await.topic, "own/allowed");
}

#[tokio::test]
async fn a_stored_will_ends_with_the_revocation_of_its_token_but_not_with_a_rotation() {
    let backend = |token| crate::site::user("backend", token);
    let site = Site::mqtt(&["revoked", "rotated", "new"].map(backend).concat()).await;
    let address = site.gateway.mqtt_address().unwrap();
    let mut watcher = Device::at(address, login("watcher", Some("backend"), Some("new"))).await.unwrap();
    watcher.subscribe(&["will/#"], QoS::AtMostOnce).await;
    let sessions = [("a", "revoked"), ("b", "rotated")];
    for (id, token) in sessions {
        let last_will = Some(will(&format!("will/{token}"), 3_600));
        let login = login(id, Some("backend"), Some(token));
        drop(Device::at(address, Connect { last_will, session_expiry_interval_secs: 3_600, ..login }).await.unwrap());
    }
    let admin = site.node.client().await.unwrap();
    crate::site::soon(async {
        let released =
            |page: enroute_client_core::SessionPage| page.sessions.iter().filter(|it| it.holder.is_none()).count();
        while released(admin.list_sessions(None).await.unwrap()) < sessions.len() {}
    })
    .await;
    site.gateway.revoke_tokens(&[enroute_gateway::TokenHash::of("revoked")]);
    reload(&site, &backend("new"));
    // A clean start makes the will of the previous session due.
    for (id, _) in sessions {
        Device::at(address, Connect { clean_start: true, ..login(id, Some("backend"), Some("new")) }).await.unwrap();
    }
    assert_eq!(watcher.client.message().await.topic, "will/rotated");
}

#[tokio::test]
async fn stated_user_names_have_their_own_client_ids() {
    let passwords = Files::new("stated").setting("password_file", PASSWORDS);
    let listener = "[[listeners]]\naddress = '127.0.0.1:0'\n";
    let site = Site::mqtt(&format!("{listener}anonymous = true\ntrust_user_names = true\n{listener}{passwords}")).await;
    let mut devices = Vec::new();
    for (listener, user) in [(1, "sha512"), (0, "sha512"), (0, "ann"), (0, "ann")] {
        let address = site.gateway.listeners()[listener].1;
        devices.push(Device::at(address, login("pump", Some(user), Some("secret"))).await.unwrap());
    }
    for (device, is_connected) in devices.iter_mut().zip([true, true, false, true]) {
        assert_eq!(device.is_connected().await, is_connected);
    }
}

#[tokio::test]
async fn a_reload_disconnects_only_the_clients_that_it_must() {
    let files = Files::new("reload");
    let settings = files.setting("acl_file", ACL) + &files.setting("password_file", PASSWORDS);
    let site = Site::mqtt(&settings).await;
    let mut removed = Device::new(&site, "removed", Some("argon2id")).await;
    let mut writer = Device::new(&site, "writer", Some("pbkdf2")).await;
    let mut narrowed = Device::new(&site, "narrowed", Some("pbkdf2")).await;
    let mut reader = Device::new(&site, "reader", Some("sha512")).await;
    narrowed.subscribe(&["#"], QoS::AtMostOnce).await;
    reader.subscribe(&["news/+"], QoS::AtMostOnce).await;
    assert!(!writer.publish("news/a").await);

    files.setting("acl_file", "not a rule");
    assert!(site.gateway.reload(&toml::from_str(&settings).unwrap()).is_err());
    files.setting("acl_file", &format!("{ACL}topic deny news/a\npattern news/#"));
    files.setting("password_file", &PASSWORDS.replace("argon2id:", "other:"));
    reload(&site, &settings);
    assert!(!removed.is_connected().await, "its user is gone");
    assert!(!narrowed.is_connected().await, "it must subscribe again to receive the news");
    assert!(writer.publish("news/a").await && writer.publish("news/b").await);
    assert_eq!(reader.client.message().await.topic, "news/b");
    Device::new(&site, "new", Some("other")).await;

    reload(&site, "");
    assert!(Device::at(site.gateway.mqtt_address().unwrap(), login("a", None, None)).await.is_err());
}

#[cfg(unix)]
#[tokio::test]
async fn mosquitto_decides_the_same_with_the_same_files() {
    use enroute_testkit::find_program;
    use std::process::Stdio;
    use tokio::io::{AsyncBufReadExt, BufReader};
    use tokio::process::Command;

    let Some(mosquitto) = find_program(&["mosquitto", "../sbin/mosquitto"]) else { return };
    let Some(passwd) = find_program(&["mosquitto_passwd"]) else { return };
    let files = Files::new("mosquitto");
    let passwords =
        files.setting("password_file", &format!("long name:{}\n", enroute_gateway::hash_password(b"secret")));
    for (user, hash) in [("ann", "sha512"), ("root", "sha512-pbkdf2")] {
        let mut command = Command::new(&passwd);
        command.args(["-H", hash, "-b", "password_file", user, "secret"]).current_dir(&files.0);
        assert!(command.output().await.unwrap().status.success());
    }
    let acl = files.setting("acl_file", include_str!("../../../testdata/acl.txt"));
    let site = Site::mqtt(&format!("anonymous = true\n{passwords}{acl}")).await;
    // A socket's path is limited to about 100 bytes. `user` has an effect only for root.
    let socket = enroute_testkit::TempDir::for_test("mosquitto").join("socket");
    let options = "user root\nallow_anonymous true\npassword_file password_file\nacl_file acl_file";
    files.setting("mosquitto.conf", &format!("listener 0 {}\n{options}\n", socket.display()));
    let mut command = Command::new(mosquitto);
    command.args(["-c", "mosquitto.conf"]).current_dir(&files.0).stderr(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().unwrap();
    let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
    while !crate::site::soon(log.next_line()).await.unwrap().expect("Mosquitto starts").ends_with("running") {}

    let cases = include_str!("../../../testdata/acl-cases.txt").lines();
    for case in cases.take_while(|line| !line.starts_with("// Mosquitto")).filter(|line| !line.starts_with("//")) {
        let [user, id, topic, _] = case.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!("{case}") };
        let user = Some(user).filter(|user| *user != "-");
        let stream = tokio::net::UnixStream::connect(&socket).await.unwrap();
        let mut theirs = Device::over(stream, login(id, user, user.and(Some("secret")))).await.unwrap();
        assert_eq!(Device::new(&site, id, user).await.publish(topic).await, theirs.publish(topic).await, "{case}");
    }
}
