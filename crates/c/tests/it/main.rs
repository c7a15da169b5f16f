//! Checks that the header matches the code, and runs the examples in C and Python.

use std::path::{Path, PathBuf};
use std::process::Command;

fn here(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The directory of this test, which also contains the libraries.
fn libraries() -> PathBuf {
    std::env::current_exe().unwrap().parent().unwrap().to_owned()
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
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
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("device-{name}"));
        let mut compiler = Command::new("cc");
        compiler.args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-I"]).arg(here("include"));
        run(compiler.arg(here("examples/device.c")).args(linked).arg("-o").arg(&program));
        let expected = [
            r#"hot: {"celsius":30.0,"kind":"reading"}, payload raw"#,
            "error: unexpected end of the filter: expected a value",
        ];
        let output = run(&mut Command::new(program));
        for (line, expected) in output.lines().zip(expected) {
            assert!(line.starts_with(expected), "{name}: {output}");
        }
        assert_eq!(output.lines().count(), expected.len(), "{name}: {output}");
    }
}

#[cfg(unix)]
#[test]
fn an_identity_a_fork_and_an_exit_handler() {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (program, identity, library) = (scratch.join("lifecycle"), scratch.join("identity"), libraries());
    let node = enroute_node::Node::builder().data_dir(&identity);
    tokio::runtime::Runtime::new().unwrap().block_on(async { node.start().await.unwrap().shutdown().await });
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c99", "-Wall", "-Werror", "-I"]).arg(here("include")).arg(here("tests/it/lifecycle.c"));
    compiler.args([format!("-L{}", library.display()), format!("-Wl,-rpath,{}", library.display())]);
    run(compiler.args(["-lenroute", "-o"]).arg(&program));
    assert_eq!(run(Command::new(program).arg(identity).arg(scratch.join("nothing"))), "{\"n\":1}\n");
}

#[test]
fn python() {
    let library = libraries().join(format!("{}enroute{}", std::env::consts::DLL_PREFIX, std::env::consts::DLL_SUFFIX));
    let output = run(Command::new("python3").arg(here("examples/device.py")).arg(library));
    assert_eq!(output, "the office got {'celsius': 30.5}\n");
}
