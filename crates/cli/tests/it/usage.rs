//! Exit codes, and the errors for names that have changed.

use crate::support::{Broker, TempDir, enroute, run};

#[test]
fn exit_codes_keep_their_meaning() {
    let scratch = TempDir::new("exit-codes");
    let (good, bad) = (scratch.write("good", "{\"a\":1}\n"), scratch.write("bad", "nonsense\n"));
    let none = scratch.path("none");
    let broker = Broker::start(&[]);
    let code = |arguments: &[&str]| {
        let output = enroute(arguments).env("ENROUTE_BROKER", &broker.address).output().unwrap();
        (output.status.code(), arguments.join(" "))
    };
    let expected: [(i32, &[&str]); 10] = [
        (0, &["pub", &good]),
        (1, &["pub", &bad]),
        (1, &["pub", &none]),
        (1, &["sub", "TRUE", "--timeout", "300ms", "--count", "1"]),
        (0, &["status"]),
        (0, &["filter", "explain", "a = 1"]),
        (2, &["filter", "explain", "a ="]),
        (1, &["config", "check", &none]),
        (2, &["run", "--nonsense"]),
        (2, &["sub", "a ="]),
    ];
    for (expected, arguments) in expected {
        assert_eq!(code(arguments), (Some(expected), arguments.join(" ")));
    }
    broker.run_until_timeout(&["sub", "TRUE"]).succeeds();
    let nobody = broker.address.clone();
    broker.running.kill();
    for arguments in [&["status", "--broker", &nobody][..], &["pub", "--broker", &nobody, &good]] {
        assert_eq!(run(arguments, "").code, Some(1), "{arguments:?}");
    }
}

#[test]
fn a_renamed_option_is_refused_with_its_present_name() {
    for (line, present) in [
        ("sub TRUE --group g --at-once 1", "enroute sub --max-in-flight"),
        ("subscribe TRUE --group g --by=n", "enroute sub --key"),
        ("sub --durable d --shared --within 1s", "enroute sub --ack-wait"),
        ("sub --durable d --shared --handle cat", "enroute sub --exec"),
        ("pub --durable --as import", "enroute pub --producer-id"),
        ("durable forget d", "enroute durable delete"),
        ("durable create d TRUE --since start", "enroute durable create --from"),
        ("filter explain TRUE --sample {}", "enroute filter explain --event"),
        ("filter explain --sample {} TRUE", "enroute filter explain --event"),
    ] {
        let ended = run(&Vec::from_iter(line.split(' ')), "");
        assert_eq!(ended.code, Some(2), "{line}");
        assert!(ended.stderr.contains(&format!("is now called `{present}`")), "{line}: {}", ended.stderr);
    }
    let other = run(&["status", "--by", "n"], "");
    assert!(other.stderr.contains("unexpected argument"), "{}", other.stderr);
}

#[test]
fn a_renamed_setting_is_refused_with_its_present_name() {
    let scratch = TempDir::new("renamed-settings");
    for (text, present) in [
        ("log_days = 2", "history_age"),
        ("full_link = 'push_back'", "block"),
        ("[[access.rule]]\nname = 'a'\nwho = ['*']\noperate = true", "admin"),
    ] {
        run(&["config", "check", &scratch.write("enroute.toml", text)], "")
            .fails(&format!("is now called `{present}`"));
    }
}
