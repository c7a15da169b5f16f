//! `GET /openapi.json` matches the actual routes.

use crate::site::Site;
use std::collections::BTreeSet;

#[tokio::test]
async fn methods_and_parameters_are_as_described() {
    let site = Site::start().await;
    let description = site.call("GET /openapi.json", "", "").await.json();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let address = path.replace("{topic}", "a/b");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let operation = &methods[method.to_lowercase()];
            let answer = site.call(&format!("{method} {address}?bogus"), "", "").await;
            assert_eq!(answer.status == 405, operation.is_null(), "{method} {path}: {answer:?}");
            // An endpoint that takes parameters lists them when it rejects an unknown one.
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let described: BTreeSet<&str> =
                parameters.filter(|it| it["in"] == "query").map(|it| it["name"].as_str().unwrap()).collect();
            if !described.is_empty() {
                assert_eq!(answer.problem(), "unknown_parameter", "{method} {path}");
                let hint = answer.json()["hint"].as_str().unwrap().to_owned();
                let known = hint.strip_prefix("this endpoint accepts ").unwrap();
                assert_eq!(known.split(", ").collect::<BTreeSet<_>>(), described, "{method} {path}");
            }
        }
    }
}
