//! Finds the access keys. Instance credentials are never a fallback.

use crate::settings::{ConfigError, CredentialSource, StorageSettings};
use atelier_files::text;
use futures_util::future::BoxFuture;
use ini::Ini;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The names of the key id, the secret and the session token. A file has them in lower case.
const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

const NO_KEYS: &str = "no access keys; name a credentials file, or set AWS_ACCESS_KEY_ID and \
                       AWS_SECRET_ACCESS_KEY, or set storage.credentials = \"instance\" on EC2";

/// What requests are signed with.
#[derive(Debug)]
pub(crate) enum Credentials {
    Keys(Keys),
    Instance,
}

/// Access keys. Those from a file are read again for each request, so that they can be rotated.
#[derive(Debug)]
pub(crate) struct Keys {
    /// The file and its profile.
    file: Option<(PathBuf, String)>,
    /// The last valid keys. Their `Debug` omits the secret and the token.
    current: Mutex<Arc<AwsCredential>>,
}

impl Credentials {
    /// Chooses the credentials without using the network. `variable` reads the environment.
    pub(crate) fn resolve(
        settings: &StorageSettings,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Credentials, ConfigError> {
        let has_file = !settings.credentials_file.as_os_str().is_empty();
        if !has_file && !settings.profile.is_empty() {
            return Err(ConfigError::new("profile", "a profile needs storage.credentials_file"));
        }
        let error = |problem| ConfigError::new("credentials_file", problem);
        let (file, keys) = match (settings.credentials, has_file) {
            (CredentialSource::Instance, false) => return Ok(Credentials::Instance),
            (CredentialSource::Instance, true) => {
                let problem = "\"instance\" conflicts with storage.credentials_file; remove one";
                return Err(ConfigError::new("credentials", problem));
            }
            (CredentialSource::Keys, true) => {
                let path = settings.credentials_file.clone();
                let profile =
                    if settings.profile.is_empty() { "default" } else { &settings.profile };
                let keys = read_file(&path, profile)
                    .map_err(|problem| error(format!("{}: {problem}", path.display())))?;
                (Some((path, profile.to_owned())), keys)
            }
            (CredentialSource::Keys, false) => {
                let keys = keys_from(NAMES, variable);
                (None, keys.map_err(|problem| error(format!("{NO_KEYS} ({problem})")))?)
            }
        };
        Ok(Credentials::Keys(Keys { file, current: Mutex::new(Arc::new(keys)) }))
    }
}

impl Keys {
    /// Returns the keys. While the file is invalid, as it is during a rewrite, the last ones stay.
    pub(crate) async fn current(&self) -> Arc<AwsCredential> {
        let mut read = None;
        if let Some((path, profile)) = self.file.clone() {
            let reading = tokio::task::spawn_blocking(move || read_file(&path, &profile).ok());
            read = reading.await.ok().flatten();
        }
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keys) = read {
            *current = Arc::new(keys);
        }
        current.clone()
    }
}

impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    fn get_credential<'a, 'future>(
        &'a self,
    ) -> BoxFuture<'future, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async { Ok(self.current().await) })
    }
}

/// Reads one profile. An error never quotes the file.
fn read_file(path: &Path, profile: &str) -> Result<AwsCredential, String> {
    let text = text::read(path).map_err(|error| format!("cannot read it: {error}"))?;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let expected = || {
        format!(
            "expected a line [{profile}], then aws_access_key_id = ... and \
             aws_secret_access_key = ..."
        )
    };
    let file = Ini::load_from_str_noescape(&lines.join("\n")).map_err(|_| expected())?;
    let section = file.section(Some(profile));
    let section = section.or_else(|| file.section(Some(format!("profile {profile}"))));
    let section = section.ok_or_else(|| format!("no such profile; {}", expected()))?;
    let value = |name: &str| {
        let found = section.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.to_owned())
    };
    let names = NAMES.map(str::to_ascii_lowercase);
    keys_from(names.each_ref().map(String::as_str), value)
        .map_err(|problem| format!("in [{profile}], {problem}"))
}

fn keys_from(
    [id, secret, token]: [&str; 3],
    value: impl Fn(&str) -> Option<String>,
) -> Result<AwsCredential, String> {
    let optional = |name: &str| match value(name).as_deref().map(str::trim) {
        None | Some("") => Ok(None),
        Some(text) if text.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(Some(text.to_owned())),
        Some(_) => Err(format!(
            "{name} contains a space or a character that is not ASCII; remove any comment or \
             typographic quote"
        )),
    };
    let required = |name: &str| optional(name)?.ok_or_else(|| format!("{name} is not set"));
    Ok(AwsCredential {
        key_id: required(id)?,
        secret_key: required(secret)?,
        token: optional(token)?,
    })
}
