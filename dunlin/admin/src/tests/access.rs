//! Host names, and the two headers for tokens.

use super::*;

const OWN: &str = "x-dunlin-authorization";

async fn whoami(admin: Admin, headers: &[(&str, &str)]) -> (u16, Value) {
    let mut request = Request::get("/admin/whoami");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (status, body) = answer(admin, request.body(Body::empty()).unwrap()).await;
    (status, serde_json::from_str(&body).unwrap())
}

#[tokio::test]
async fn without_tokens_only_configured_host_names_are_accepted() {
    for host in ["ops.example", "OPS.example.:8443", "localhost:1", "[::1]:1"] {
        assert_eq!(
            whoami(admin(Ok(())), &[("host", host)]).await.0,
            200,
            "{host}"
        );
    }
    for host in ["other.example", "ops.example.other", "a.ops.example"] {
        let headers = [("host", host), ("x-forwarded-host", "ops.example")];
        let (status, body) = whoami(admin(Ok(())), &headers).await;
        assert_eq!((status, &body["cause"]), (401, &json!("host")));
        let error = body["error"].as_str().unwrap();
        assert!(
            error.contains(host) && error.contains("--admin-hosts"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_page_of_a_configured_host_changes_nothing_without_tokens() {
    let request = Request::post("/admin/nodes/n/drain")
        .header(HOST, "ops.example")
        .header(ORIGIN, "https://ops.example");
    let (status, body) = answer(admin(Ok(())), request.body(Body::empty()).unwrap()).await;
    assert_eq!(status, 401);
    assert!(body.contains("Origin header"), "{body}");
}

#[tokio::test]
async fn a_token_is_accepted_beside_the_credentials_of_a_proxy() {
    let file = std::env::temp_dir().join(format!("dunlin-proxy-tokens-{}", std::process::id()));
    let token = tokens::Token::create().unwrap();
    std::fs::write(&file, token.line(&[Scope::ClusterRead], "reads")).unwrap();
    let tokens = tokens::TokenFile::open(&file).unwrap().tokens();
    std::fs::remove_file(file).unwrap();
    let known = format!("Bearer {}", token.expose());
    for (own, authorization, expected) in [
        (known.as_str(), "Basic YTpi", 200),
        (known.as_str(), "Bearer of-the-proxy", 200),
        ("Bearer", known.as_str(), 200),
        ("Bearer", "Basic YTpi", 403),
        ("Bearer wrong", "Basic YTpi", 403),
    ] {
        let admin = Admin {
            tokens: Some(Arc::clone(&tokens)),
            ..admin(Ok(()))
        };
        let headers = [
            ("host", "any.example"),
            (OWN, own),
            ("authorization", authorization),
        ];
        let (status, body) = whoami(admin, &headers).await;
        assert_eq!(status, expected, "{body}");
    }
}

#[tokio::test]
async fn a_path_with_the_prefix_of_a_proxy_is_explained_and_not_served() {
    let (status, body) = get(admin(Ok(())), "/metrics/admin/whoami").await;
    assert_eq!(status, 404);
    assert!(body.contains("remove its own path"), "{body}");
}
