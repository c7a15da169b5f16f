//! Checks that the header matches the code, and runs the examples in C and Python.

use enroute_node::{AccessRules, DataDir, Invitation, Invited, Keypair, Node};
use enroute_testkit::TempDir;
use std::path::{Path, PathBuf};
use std::process::Command;

fn here(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The directory of the latest build of the libraries. Cargo gives each build of this package a directory of its own.
fn libraries() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let builds = test.ancestors().nth(3).unwrap().read_dir().unwrap().map(|build| build.unwrap().path().join("out"));
    let built_at = |directory: &PathBuf| directory.join("libenroute.a").metadata().and_then(|it| it.modified()).ok();
    builds.max_by_key(built_at).unwrap()
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Cargo's library path overrides a program's own, and may lead to a stale library from an earlier `cargo build`.
fn linked_program(path: &Path) -> Command {
    let mut command = Command::new(path);
    command.env("LD_LIBRARY_PATH", libraries());
    command
}

/// Links a program to the shared library, and returns the command that runs it in `directory`.
fn compile(source: &Path, directory: &Path) -> Command {
    let (program, library) = (directory.join("program"), libraries());
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-pthread", "-I"]).arg(here("include")).arg(source);
    compiler.args([format!("-L{}", library.display()), format!("-Wl,-rpath,{}", library.display())]);
    run(compiler.args(["-lenroute", "-o"]).arg(&program));
    let mut command = linked_program(&program);
    command.current_dir(directory);
    command
}

#[test]
fn the_header_is_that_of_the_code() {
    let config = cbindgen::Config::from_file(here("cbindgen.toml")).unwrap();
    let bindings = cbindgen::Builder::new().with_src(here("src/lib.rs")).with_config(config).generate().unwrap();
    let mut made = Vec::new();
    bindings.write(&mut made);
    let (made, path) = (String::from_utf8(made).unwrap(), here("include/enroute.h"));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, &made).unwrap();
    }
    let header = std::fs::read_to_string(path).unwrap();
    assert!(header == made, "include/enroute.h is out of date: UPDATE_EXPECT=1 cargo test -p enroute-c");
}

#[test]
fn c() {
    let library = libraries();
    let shared = [format!("-L{}", library.display()), format!("-Wl,-rpath,{}", library.display()), "-lenroute".into()];
    let archive = [library.join("libenroute.a").display().to_string(), "-lm".into(), "-lpthread".into(), "-ldl".into()];
    for (name, linked) in [("shared", shared.as_slice()), ("static", archive.as_slice())] {
        let directory = TempDir::new(name);
        let program = directory.join("device");
        let mut compiler = Command::new("cc");
        compiler.args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-I"]).arg(here("include"));
        run(compiler.arg(here("examples/device.c")).args(linked).arg("-o").arg(&program));
        let expected = [
            r#"hot: {"celsius":30.0,"kind":"reading"}, payload raw"#,
            "error: unexpected end of the filter: expected a value",
        ];
        let output = run(&mut linked_program(&program));
        for (line, expected) in output.lines().zip(expected) {
            assert!(line.starts_with(expected), "{name}: {output}");
        }
        assert_eq!(output.lines().count(), expected.len(), "{name}: {output}");
    }
}

#[cfg(unix)]
#[test]
fn an_identity_a_fork_and_an_exit_handler() {
    let scratch = TempDir::new("lifecycle");
    let identity = scratch.join("identity");
    let node = Node::builder().data_dir(&identity);
    tokio::runtime::Runtime::new().unwrap().block_on(async { node.start().await.unwrap().shutdown().await });
    let mut program = compile(&here("tests/it/lifecycle.c"), &scratch);
    assert_eq!(run(program.arg(identity).arg(scratch.join("nothing"))), "{\"n\":1}\n");
}

#[cfg(target_os = "linux")]
#[test]
fn the_threads_of_the_library_take_no_signal() {
    let directory = TempDir::new("signals");
    run(&mut compile(&here("tests/it/signals.c"), &directory));
}

#[test]
fn an_event_outside_the_invitation_draws_a_warning() {
    let (scratch, network) = (TempDir::new("confined"), Keypair::generate_ed25519());
    let data = scratch.join("data");
    let peer = DataDir::open(&data).unwrap().keypair().unwrap().public().to_peer_id();
    let mut invitation = Invitation::new(&network, peer, Invited::Core, 0, 36_500);
    invitation.publish = Some("n > 0".parse().unwrap());
    let settings = format!("data_dir = '{}'\ninvitation = '{}'", data.display(), invitation.sign(&network).unwrap());
    let printed = run(compile(&here("tests/it/confined.c"), &scratch).arg(settings));
    assert_eq!(printed.lines().map(|line| line.contains("can never leave")).collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn consumers_publishers_and_requests() {
    let directory = TempDir::new("delivery");
    let mut program = compile(&here("tests/it/delivery.c"), &directory);
    let peer = run(&mut program);
    let rules = format!(
        "[[access.rule]]\nname = 'device'\nwho = ['{peer}']\npublish = 'TRUE'\nsubscribe = 'TRUE'\nadmin = true"
    );
    let builder = Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap()).data_dir(directory.join("data"));
    let builder = builder.access(move || AccessRules::from_toml(&rules).map_err(|error| error.to_string()));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime.block_on(builder.start()).unwrap();
    assert_eq!(run(program.arg(node.addresses()[0].to_string())), "passed\n");
    runtime.block_on(node.shutdown());
}

#[test]
fn the_example_in_the_manual() {
    let page = std::fs::read_to_string(here("../../docs/clients/c.md")).unwrap();
    let block = |language| page.split(&format!("```{language}\n")).nth(1).unwrap().split("```").next().unwrap();
    let directory = TempDir::new("manual");
    std::fs::write(directory.join("orders.c"), block("c")).unwrap();
    let mut program = compile(&directory.join("orders.c"), &directory);
    assert_eq!(run(&mut program), block("text"));
    assert_eq!(run(&mut program), "", "the second run neither publishes nor receives an order again");
}

#[cfg(unix)]
#[test]
fn the_poll_program_of_the_manual_runs_a_site_on_a_small_stack() {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::process::Stdio;
    let page = std::fs::read_to_string(here("../../docs/guides/device.md")).unwrap();
    let directory = TempDir::new("poll");
    let source = directory.write("site.c", page.split("```c\n").nth(1).unwrap().split("```").next().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let hub = Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap()).data_dir(directory.join("hub"));
    let hub = runtime.block_on(hub.start()).unwrap();
    let backend = runtime.block_on(hub.client()).unwrap();
    let readings = backend.consumer("n = 2".parse().unwrap()).durable("readings");
    let _readings = runtime.block_on(readings.into_future()).unwrap();
    let settings = &format!(
        "leaf = ['{}']\ndata_dir = 'data'\ndata_dir_relative_to = 'file'\nunattended = true\n[gateway]\nmqtt = '127.0.0.1:0'",
        hub.addresses()[0]
    );
    let mut command = linked_program(Path::new("sh"));
    command
        .args(["-c", r#"ulimit -s 128 && exec "$@""#, "sh"])
        .arg(compile(Path::new(&source), &directory).get_program());
    command.arg(directory.write("enroute.toml", settings));
    let mut site = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut input, mut lines) = (site.stdin.take().unwrap(), BufReader::new(site.stdout.take().unwrap()).lines());
    for (kind, n) in [("command", 1), ("reading", 2), ("command", 3)] {
        writeln!(input, r#"van/{kind} {{"n": {n}}}"#).unwrap();
    }
    for n in [1, 3] {
        let line = lines.next().unwrap().unwrap();
        assert!(line.starts_with("command: ") && line.contains(&format!(r#""n":{n}"#)), "{line}");
    }
    drop(input);
    assert!(lines.next().is_none());
    let mut log = String::new();
    site.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(site.wait().unwrap().success() && log.starts_with("<4>the library has no gateway"), "{log}");
    assert!(directory.join("data/log").exists());
    assert_eq!(runtime.block_on(hub.status_ext()).unwrap().durable_waiting, 1);
    runtime.block_on(hub.shutdown());

    let file = directory.write("enroute.toml", "invitation = 'damaged'");
    let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(error.contains(&file) && error.contains("invitation"), "{error}");
}

#[test]
fn a_consumer_s_descriptor_advertisements_and_drops_while_offline() {
    let directory = TempDir::new("events");
    assert_eq!(run(&mut compile(&here("tests/it/events.c"), &directory)), "passed\n");
}

#[test]
fn python() {
    let library = libraries().join(format!("{}enroute{}", std::env::consts::DLL_PREFIX, std::env::consts::DLL_SUFFIX));
    let output = run(Command::new("python3").arg(here("examples/device.py")).arg(library));
    assert_eq!(output, "the office got {'celsius': 30.5}\n");
}
