//! Settings and credentials. No test here builds a client.

use crate::credentials::Credentials;
use crate::{ConfigError, CredentialSource, StorageSettings, Style};

const FILE: &str = "# Zoë's keys\n[default]\naws_access_key_id = id\n\
                    aws_secret_access_key = hunter2/+=\n\n  ; temporary\n[profile backup]\n\
                    AWS_ACCESS_KEY_ID=other\naws_secret_access_key=\"hunter3\"\n\
                    aws_session_token = hunter4==\n";

async fn keys(found: Result<Credentials, ConfigError>) -> Result<String, String> {
    assert!(!format!("{found:?}").contains("hunter"), "{found:?}");
    let Credentials::Keys(keys) = found.map_err(|error| error.to_string())? else {
        return Ok("instance".to_owned());
    };
    let keys = keys.current().await;
    Ok(format!("{} {} {}", keys.key_id, keys.secret_key, keys.token.as_deref().unwrap_or("-")))
}

async fn from_file(bytes: &[u8], profile: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, bytes).expect("written");
    let (credentials_file, profile) = (file.path().into(), profile.to_owned());
    let settings = StorageSettings { credentials_file, profile, ..Default::default() };
    keys(Credentials::resolve(&settings, |_| Some("from-the-environment".to_owned()))).await
}

#[tokio::test]
async fn profiles_are_read_in_any_encoding() {
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect();
    let files: [Vec<u8>; 4] =
        [FILE.into(), windows.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
    for file in files {
        assert_eq!(from_file(&file, "").await.as_deref(), Ok("id hunter2/+= -"));
        assert_eq!(from_file(&file, "backup").await.as_deref(), Ok("other hunter3 hunter4=="));
    }
}

#[tokio::test]
async fn an_invalid_credentials_file_is_explained_without_quoting_it() {
    for (file, cause) in [
        ("", "no such profile"),
        ("id:hunter2", "expected a line [default]"),
        ("[hunter2", "expected a line [default]"),
        ("[default]\naws_access_key_id = hunter2", "aws_secret_access_key is not set"),
        ("[default]\naws_access_key_id = “hunter2”", "typographic quote"),
    ] {
        let error = from_file(file.as_bytes(), "").await.expect_err(cause);
        assert!(
            error.starts_with("storage.credentials_file: ") && error.contains(cause),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_key_variables_are_used_without_a_file() {
    let variable = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" => Some("id\r".to_owned()),
        "AWS_SECRET_ACCESS_KEY" => Some("hunter2".to_owned()),
        _ => Some(String::new()),
    };
    let found = keys(Credentials::resolve(&StorageSettings::default(), variable)).await;
    assert_eq!(found.as_deref(), Ok("id hunter2 -"));
}

#[tokio::test]
async fn instance_credentials_are_chosen_only_by_name() {
    let mut settings = StorageSettings::default();
    let error = keys(Credentials::resolve(&settings, |_| None)).await.expect_err("no keys");
    assert!(error.contains("no access keys"), "{error}");
    settings.credentials = CredentialSource::Instance;
    assert_eq!(keys(Credentials::resolve(&settings, |_| None)).await.as_deref(), Ok("instance"));
    settings.credentials_file = "credentials".into();
    let error = keys(Credentials::resolve(&settings, |_| None)).await.expect_err("a conflict");
    assert!(error.contains("conflicts"), "{error}");
}

#[test]
fn the_style_decides_where_the_bucket_is_named() {
    for (endpoint, style, bucket, expected) in [
        ("", Style::Auto, "b", Ok("https://b.s3.us-east-1.amazonaws.com/")),
        ("", Style::Auto, "b.c", Ok("https://s3.us-east-1.amazonaws.com/b.c")),
        ("http://s3.example:9000/", Style::Auto, "b", Ok("http://s3.example:9000/b")),
        ("https://s3.oss-x.aliyuncs.com", Style::Auto, "b", Ok("https://b.s3.oss-x.aliyuncs.com/")),
        ("https://cos.x.myqcloud.com", Style::Auto, "b-1", Ok("https://b-1.cos.x.myqcloud.com/")),
        ("https://cos.x.myqcloud.com", Style::Path, "b-1", Ok("https://cos.x.myqcloud.com/b-1")),
        ("http://x.nlb.aliyuncs.com", Style::Auto, "b", Ok("http://x.nlb.aliyuncs.com/b")),
        ("https://s3.example", Style::VirtualHost, "b", Ok("https://b.s3.example/")),
        ("http://127.0.0.1:9000", Style::VirtualHost, "b", Err("style")),
        ("https://b.example", Style::CustomDomain, "b", Ok("https://b.example/")),
        ("", Style::CustomDomain, "b", Err("style")),
        ("s3.example:9000", Style::Path, "b", Err("endpoint")),
        ("https://s3.example/b", Style::Path, "b", Err("endpoint")),
    ] {
        let settings = StorageSettings { endpoint: endpoint.into(), style, ..Default::default() };
        let url = settings.bucket_url(bucket).map(String::from).map_err(|error| error.key);
        assert_eq!(url, expected.map(String::from));
    }
}

#[test]
fn malformed_urls_are_rejected() {
    for url in ["", "bucket", "s3://", "s3:///p", "s3://b/../p", "s3://a:b@c", "file://relative"] {
        assert!(!StorageSettings::is_url(url), "{url}");
    }
}
