//! The keys of `[storage]`.

use super::{Config, Field, Kind, path, path_text, quote};
use atelier_blobs::{CredentialSource, StorageSettings, Style};

const STYLES: &[(&str, Style)] = &[
    ("auto", Style::Auto),
    ("path", Style::Path),
    ("virtual-host", Style::VirtualHost),
    ("custom-domain", Style::CustomDomain),
];
const SOURCES: &[(&str, CredentialSource)] =
    &[("keys", CredentialSource::Keys), ("instance", CredentialSource::Instance)];

/// Like `text!`, for a section that is `None` while all its keys have their defaults.
macro_rules! storage {
    ($name:ident, $expected:literal, $parse:expr, $print:expr, $doc:literal) => {
        Field {
            key: concat!("storage.", stringify!($name)),
            kind: Kind::Text,
            expected: $expected,
            doc: $doc,
            set: |config, text| {
                let Some(value) = $parse(text) else { return false };
                let changed = StorageSettings { $name: value, ..settings(config) };
                config.storage = (changed != StorageSettings::default()).then_some(changed);
                true
            },
            get: |config| quote(&$print(&settings(config).$name)),
        }
    };
}

pub(super) const FIELDS: &[Field] = &[
    storage!(
        url,
        "s3://BUCKET/PREFIX or file:///PATH, or nothing",
        checked(StorageSettings::is_url),
        String::clone,
        "The object storage for backups, models and kept results. The bucket or directory must\n\
         exist. Use the same value on every node."
    ),
    storage!(
        endpoint,
        "http[s]://HOST[:PORT] without the bucket, or nothing",
        checked(StorageSettings::is_endpoint),
        String::clone,
        "The URL of an S3-compatible service. Empty means AWS."
    ),
    storage!(
        region,
        "a name such as eu-west-1, or nothing",
        checked(StorageSettings::is_region),
        String::clone,
        "The bucket's region. Empty means us-east-1."
    ),
    storage!(
        style,
        "auto, path, virtual-host or custom-domain",
        value_of(STYLES),
        name_of(STYLES),
        "Whether requests name the bucket in the path or in the host. auto is virtual-host on\n\
         AWS, Alibaba OSS and Tencent COS, and path elsewhere.\n\
         custom-domain means that the endpoint is a domain of the bucket itself."
    ),
    storage!(
        credentials_file,
        "a file, or nothing",
        path,
        path_text,
        "The access keys, in the format of ~/.aws/credentials. Changes apply without a restart.\n\
         Empty means AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN."
    ),
    storage!(
        profile,
        "a name, or nothing",
        checked(|_| true),
        String::clone,
        "The section of storage.credentials_file. Empty means default."
    ),
    storage!(
        credentials,
        "keys or instance",
        value_of(SOURCES),
        name_of(SOURCES),
        "instance uses the role of the EKS pod, ECS task or EC2 instance instead of access keys.\n\
         The metadata service is never contacted otherwise."
    ),
];

fn settings(config: &Config) -> StorageSettings {
    config.storage.clone().unwrap_or_default()
}

fn checked(is_valid: fn(&str) -> bool) -> impl Fn(&str) -> Option<String> {
    move |text| (text.is_empty() || is_valid(text)).then(|| text.to_owned())
}

fn value_of<T: Copy>(names: &'static [(&str, T)]) -> impl Fn(&str) -> Option<T> {
    move |text| names.iter().find(|(name, _)| *name == text).map(|(_, value)| *value)
}

fn name_of<T: PartialEq>(names: &'static [(&str, T)]) -> impl Fn(&T) -> String {
    move |wanted| names.iter().filter(|(_, value)| value == wanted).map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Sources};

    fn load(text: &str) -> Result<Config, String> {
        let file = Some(("node.toml".to_owned(), text.to_owned()));
        let loaded = Config::load_for_printing(&Sources { file, ..Sources::default() });
        loaded.map(|(config, _)| config).map_err(|faults| faults.to_string())
    }

    #[test]
    fn the_storage_section_survives_printing() {
        assert_eq!(load(&Config::default().to_commented_toml()).expect("valid").storage, None);
        let text = "[storage]\nurl = 's3://b/p'\nstyle = 'virtual-host'\ncredentials = 'instance'";
        let config = load(text).expect("valid");
        let storage = config.storage.as_ref().expect("the section is set");
        assert_eq!(storage.credentials, atelier_blobs::CredentialSource::Instance);
        assert_eq!(load(&config.to_commented_toml()), Ok(config));
    }

    #[test]
    fn keys_in_the_wrong_storage_setting_are_not_shown() {
        for (key, value) in [
            ("url", "s3://id:hunter2@bucket"),
            ("endpoint", "http://id:hunter2@127.0.0.1"),
            ("credentials", "hunter2"),
            ("secret_access_key", "hunter2"),
        ] {
            let error = load(&format!("[storage]\n{key} = '{value}'")).expect_err(key);
            assert!(error.contains(key) && !error.contains("hunter2"), "{error}");
        }
    }
}
