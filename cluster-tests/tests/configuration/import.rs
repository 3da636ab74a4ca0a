//! `dunlin import` with files on a disk. The rules of the formats have unit tests in `config-core`.

use anyhow::Result;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{command, run_command};

use crate::protocols::clients::run_node_test;

const COMPOSE: &str = "services:
  shop:
    image: quay.io/soketi/soketi
    environment:
      SOKETI_DEFAULT_APP_KEY: key
      SOKETI_DEFAULT_APP_SECRET: ${SHOP_SECRET:-app-secret}
  blog:
    image: quay.io/soketi/soketi
";

#[tokio::test]
async fn import_writes_no_guess_and_reads_the_env_file_of_compose() -> Result<()> {
    let folder = Folder::new()?;
    let file = folder.file("compose.yml", COMPOSE)?;
    let import = async |options: &[&str]| {
        let mut import = command(["import", "soketi"]);
        import.arg(&file).args(options);
        run_command(import, "").await
    };
    let shop = ["--service", "shop"];
    for (options, named) in [(&[][..], "--service"), (&shop, "SOKETI_DEFAULT_APP_SECRET")] {
        let ended = import(options).await?;
        assert!(!ended.status.success() && ended.stdout.is_empty());
        assert!(ended.stderr.contains(named), "{}", ended.stderr);
    }
    let units = "\u{feff}SHOP_SECRET=real\r\n".encode_utf16();
    let bytes: Vec<_> = units.flat_map(u16::to_le_bytes).collect();
    std::fs::write(folder.path(".env"), bytes)?;
    let ended = import(&shop).await?;
    assert!(
        ended.stdout.contains("secret = \"real\""),
        "{}",
        ended.stderr
    );
    Ok(())
}

#[tokio::test]
async fn imported_settings_of_centrifugo_serve_its_sdk() -> Result<()> {
    let places = [
        ("DUNLIN_URL", format!("http://{}", free_address()?)),
        ("BACKEND", format!("http://{}", free_address()?)),
    ];
    run_node_test("import-centrifugo.test.mjs", &places, String::new).await
}
