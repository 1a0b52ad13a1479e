//! The `[storage]` settings, and the addresses that follow from them.

use crate::names::check_directory;
use reqwest::Url;
use std::path::PathBuf;

/// The region that services without regions accept.
const REGION_DEFAULT: &str = "us-east-1";

/// Where objects are stored. Empty fields are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageSettings {
    /// `s3://bucket/prefix` or `file:///path`.
    pub url: String,
    /// The service's URL, without the bucket. The default is AWS.
    pub endpoint: String,
    /// The region that requests are signed for. The default is `us-east-1`.
    pub region: String,
    /// Where requests name the bucket.
    pub style: Style,
    /// A file in the format of `~/.aws/credentials`. The default is the key variables.
    pub credentials_file: PathBuf,
    /// The section of that file. The default is `default`.
    pub profile: String,
    /// Which kind of credentials is used.
    pub credentials: CredentialSource,
}

/// Where requests name the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// Virtual-host style on AWS, Alibaba OSS and Tencent COS, and path style elsewhere or with a
    /// dot in the bucket's name.
    #[default]
    Auto,
    /// `https://host/bucket/name`.
    Path,
    /// `https://bucket.host/name`.
    VirtualHost,
    /// `https://host/name`, where the endpoint is a domain of the bucket itself.
    CustomDomain,
}

/// Which kind of credentials is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CredentialSource {
    /// Access keys from the credentials file or the environment.
    #[default]
    Keys,
    /// The role of the EKS pod, the ECS task or the EC2 instance.
    Instance,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("storage.{key}: {problem}")]
pub struct ConfigError {
    /// The key in `[storage]`.
    pub key: &'static str,
    /// What is wrong, and the remedy.
    pub problem: String,
}

impl ConfigError {
    pub(crate) fn new(key: &'static str, problem: impl Into<String>) -> ConfigError {
        ConfigError { key, problem: problem.into() }
    }
}

/// A parsed `storage.url`.
pub(crate) enum Location {
    Directory(PathBuf),
    Bucket(Bucket),
}

/// A bucket, and the prefix of all names in it.
pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) prefix: String,
}

impl StorageSettings {
    /// Returns the settings for another URL, with the same endpoint and credentials.
    #[must_use]
    pub fn with_url(&self, url: impl AsRef<str>) -> StorageSettings {
        StorageSettings { url: url.as_ref().to_owned(), ..self.clone() }
    }

    /// Returns whether a text is valid as [`StorageSettings::url`].
    #[must_use]
    pub fn is_url(text: &str) -> bool {
        Location::parse(text).is_ok()
    }

    /// Returns whether a text is valid as [`StorageSettings::endpoint`].
    #[must_use]
    pub fn is_endpoint(text: &str) -> bool {
        parse_endpoint(text).is_ok()
    }

    /// Returns whether a text is valid as [`StorageSettings::region`].
    #[must_use]
    pub fn is_region(text: &str) -> bool {
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    }

    pub(crate) fn signing_region(&self) -> Result<&str, ConfigError> {
        match self.region.as_str() {
            "" => Ok(REGION_DEFAULT),
            region if Self::is_region(region) => Ok(region),
            _ => Err(ConfigError::new("region", "expected a name such as eu-west-1")),
        }
    }

    /// Returns the URL below which a bucket's objects are requested.
    pub(crate) fn bucket_url(&self, bucket: &str) -> Result<Url, ConfigError> {
        let region = self.signing_region()?;
        let mut url = match self.endpoint.as_str() {
            "" if region.starts_with("cn-") => {
                parse_endpoint(&format!("https://s3.{region}.amazonaws.com.cn"))?
            }
            "" => parse_endpoint(&format!("https://s3.{region}.amazonaws.com"))?,
            endpoint => parse_endpoint(endpoint)?,
        };
        let is_in_host = match self.style {
            // A wildcard certificate covers only one label.
            Style::Auto => {
                (self.endpoint.is_empty() || refuses_path_style(&url)) && !bucket.contains('.')
            }
            Style::Path => false,
            Style::VirtualHost => true,
            Style::CustomDomain if self.endpoint.is_empty() => {
                return Err(ConfigError::new("style", "custom-domain needs storage.endpoint"));
            }
            Style::CustomDomain => return Ok(url),
        };
        if !is_in_host {
            url.set_path(bucket);
            return Ok(url);
        }
        let host = url.domain().map(|domain| format!("{bucket}.{domain}"));
        if host.is_none_or(|host| url.set_host(Some(&host)).is_err()) {
            let problem = "virtual-host style needs a host name in storage.endpoint; use \"path\"";
            return Err(ConfigError::new("style", problem));
        }
        Ok(url)
    }
}

impl Location {
    /// Parses a URL. The error omits it, because it may contain keys.
    pub(crate) fn parse(url: &str) -> Result<Location, ConfigError> {
        if let Some(path) = url.strip_prefix("file://").filter(|path| path.starts_with('/')) {
            return Ok(Location::Directory(path.into()));
        }
        let rest = url.strip_prefix("s3://").unwrap_or_default().trim_end_matches('/');
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_bucket = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        if !is_bucket || check_directory(prefix).is_err() {
            let got = if url.is_empty() { ", got nothing" } else { ", without keys" };
            let problem = format!("expected s3://BUCKET/PREFIX or file:///PATH{got}");
            return Err(ConfigError::new("url", problem));
        }
        Ok(Location::Bucket(Bucket { name: name.to_owned(), prefix: prefix.to_owned() }))
    }
}

/// Recognises OSS and COS. Other hosts in their domains, such as load balancers, may lead to MinIO.
fn refuses_path_style(endpoint: &Url) -> bool {
    let host = endpoint.domain().unwrap_or_default();
    host.ends_with(".aliyuncs.com") && host.contains("oss-")
        || host.ends_with(".myqcloud.com") && host.starts_with("cos")
}

fn parse_endpoint(text: &str) -> Result<Url, ConfigError> {
    let is_plain = |url: &Url| {
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        ["http", "https"].contains(&url.scheme())
            && url.host_str().is_some_and(|host| host.bytes().all(is_host))
            && url.as_str() == format!("{}/", url.origin().ascii_serialization())
    };
    Url::parse(text).ok().filter(is_plain).ok_or_else(|| {
        ConfigError::new("endpoint", "expected http[s]://HOST[:PORT], without the bucket or keys")
    })
}
