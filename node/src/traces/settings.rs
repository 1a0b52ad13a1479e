//! Reads the trace exporter's settings from the configuration and the `OTEL_*` variables.
//!
//! Each variable takes effect or is reported. The exporter library reads headers, timeout and
//! compression itself. Source: OpenTelemetry specification, "Environment Variable Specification"
//! and "Protocol Exporter".

use super::SERVICE;
use super::sampler::Sampler;
use anyhow::{Context as _, Result, bail, ensure};
use atelier_peer::config::{Config, read_text_file};
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use reqwest::header::{HeaderName, HeaderValue};
use std::collections::BTreeMap;
use std::path::Path;

/// The supported variables without `OTEL_`, or without `OTEL_EXPORTER_OTLP_[TRACES_]`.
const GENERAL: [&str; 6] = [
    "SDK_DISABLED",
    "SERVICE_NAME",
    "RESOURCE_ATTRIBUTES",
    "TRACES_EXPORTER",
    "TRACES_SAMPLER",
    "TRACES_SAMPLER_ARG",
];
const EXPORTER: [&str; 9] = [
    "ENDPOINT",
    "PROTOCOL",
    "INSECURE",
    "CERTIFICATE",
    "CLIENT_CERTIFICATE",
    "CLIENT_KEY",
    "HEADERS",
    "TIMEOUT",
    "COMPRESSION",
];

/// The `OTEL_*` variables that are not empty.
pub(super) struct Variables(BTreeMap<String, String>);

/// How traces are exported.
pub(super) struct Settings {
    /// The collector's URL, with a scheme.
    pub(super) endpoint: String,
    pub(super) tls: Option<ClientTlsConfig>,
    pub(super) sampler: Sampler,
    pub(super) resource: BTreeMap<String, String>,
    /// What was ignored, for the log.
    pub(super) warnings: Vec<String>,
}

impl Settings {
    /// Returns `None` if traces are off.
    ///
    /// # Errors
    /// Traces are requested but cannot be exported that way.
    pub(super) fn read(config: &Config, variables: &Variables) -> Result<Option<Settings>> {
        let mut warnings = Vec::new();
        let Some(endpoint) = endpoint(config, variables, &mut warnings)? else { return Ok(None) };
        let tls = endpoint.starts_with("https://").then(|| tls(variables)).transpose()?;
        if let (None, Some((name, _))) = (&tls, variables.exporter("CERTIFICATE")) {
            warnings.push(format!("{name} is ignored because {endpoint} does not use TLS"));
        }
        if let Some((name, _)) = variables.exporter("HEADERS").filter(|it| !are_headers(it.1)) {
            warnings.push(format!("{name}: ignoring entries that are not name=value"));
        }
        let sampler = sampler(variables, &mut warnings);
        let resource = resource(config, variables, &mut warnings);
        warnings.extend(variables.unsupported().map(|name| format!("{name} is not supported")));
        Ok(Some(Settings { endpoint, tls, sampler, resource, warnings }))
    }
}

impl Variables {
    pub(super) fn of_process() -> Variables {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.to_string_lossy().trim().to_owned()))
        };
        let all = std::env::vars_os().filter_map(text);
        Variables(
            all.filter(|(name, value)| name.starts_with("OTEL_") && !value.is_empty()).collect(),
        )
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the name and value of an exporter option. The one for traces has precedence.
    fn exporter(&self, option: &str) -> Option<(&str, &str)> {
        let find = |signal| self.0.get_key_value(&format!("OTEL_EXPORTER_OTLP_{signal}{option}"));
        let (name, value) = find("TRACES_").or_else(|| find(""))?;
        Some((name, value))
    }

    /// Reads the PEM file that an exporter option names.
    fn pem(&self, option: &str) -> Result<Option<String>> {
        let Some((name, path)) = self.exporter(option) else { return Ok(None) };
        let text = read_text_file(Path::new(path));
        let text = text.with_context(|| format!("{name}: cannot read {path}"))?;
        ensure!(text.contains("-----BEGIN "), "{name}: {path} is not a PEM file");
        Ok(Some(text))
    }

    fn unsupported(&self) -> impl Iterator<Item = &String> {
        self.0.keys().filter(|name| match name.strip_prefix("OTEL_EXPORTER_OTLP_") {
            Some(option) => !EXPORTER.contains(&option.trim_start_matches("TRACES_")),
            None => !GENERAL.contains(&name.trim_start_matches("OTEL_")),
        })
    }
}

fn endpoint(
    config: &Config,
    variables: &Variables,
    warnings: &mut Vec<String>,
) -> Result<Option<String>> {
    let is = |value: Option<&str>, word| value.is_some_and(|it| it.eq_ignore_ascii_case(word));
    let exporters = variables.get("OTEL_TRACES_EXPORTER");
    if is(variables.get("OTEL_SDK_DISABLED"), "true") || is(exporters, "none") {
        tracing::info!("traces are disabled by OTEL_SDK_DISABLED or OTEL_TRACES_EXPORTER");
        return Ok(None);
    }
    let own = Some(config.otlp_endpoint.as_str()).filter(|endpoint| !endpoint.is_empty());
    let Some(endpoint) = own.or(variables.exporter("ENDPOINT").map(|it| it.1)) else {
        ensure!(
            exporters.is_none(),
            "OTEL_TRACES_EXPORTER is set but no collector is; set OTEL_EXPORTER_OTLP_ENDPOINT"
        );
        return Ok(None);
    };
    let exporters = exporters.map(|value| ("OTEL_TRACES_EXPORTER", value));
    for (variable, supported) in [(exporters, "otlp"), (variables.exporter("PROTOCOL"), "grpc")] {
        let Some((name, value)) = variable.filter(|it| !is(Some(it.1), supported)) else {
            continue;
        };
        // `otlp_endpoint` is always OTLP/gRPC; the variable may be meant for other programs.
        if own.is_none() && !value.split(',').any(|entry| is(Some(entry.trim()), supported)) {
            bail!("{name}: expected {supported}, got {value}; only OTLP over gRPC is supported");
        }
        warnings.push(format!("{name}: only {supported} is supported, got {value}"));
    }
    let is_insecure = is(variables.exporter("INSECURE").map(|it| it.1), "true");
    Ok(Some(match endpoint.split_once("://") {
        Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
        None if is_insecure => format!("http://{endpoint}"),
        None => format!("https://{endpoint}"),
    }))
}

fn tls(variables: &Variables) -> Result<ClientTlsConfig> {
    let tls = match variables.pem("CERTIFICATE")? {
        Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    match (variables.pem("CLIENT_CERTIFICATE")?, variables.pem("CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
        (None, None) => Ok(tls),
        _ => bail!(
            "set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY"
        ),
    }
}

fn are_headers(list: &str) -> bool {
    list.split_terminator(',').all(|entry| {
        let (name, value) = entry.split_once('=').unwrap_or_default();
        let (name, value) = (name.trim(), value.trim());
        HeaderName::try_from(name).is_ok()
            && HeaderValue::try_from(value).is_ok_and(|it| !it.is_empty())
    })
}

fn sampler(variables: &Variables, warnings: &mut Vec<String>) -> Sampler {
    let Some(name) = variables.get("OTEL_TRACES_SAMPLER") else { return Sampler::DEFAULT };
    let name = name.to_ascii_lowercase();
    let root = name.strip_prefix("parentbased_");
    let ratio = match root.unwrap_or(&name) {
        "always_on" => 1.0,
        "always_off" => 0.0,
        "traceidratio" => {
            let text = variables.get("OTEL_TRACES_SAMPLER_ARG").unwrap_or("1");
            text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).unwrap_or_else(|| {
                warnings
                    .push(format!("OTEL_TRACES_SAMPLER_ARG: expected 0 to 1, got {text}; using 1"));
                1.0
            })
        }
        _ => {
            warnings.push(format!(
                "OTEL_TRACES_SAMPLER: {name} is not supported; using parentbased_always_on"
            ));
            return Sampler::DEFAULT;
        }
    };
    Sampler { parent_based: root.is_some(), ratio }
}

/// Returns the resource attributes. The environment overrides the node's own.
fn resource(
    config: &Config,
    variables: &Variables,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, String> {
    let own = [
        ("service.name", SERVICE.to_owned()),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("service.instance.id", config.advertised()),
        ("atelier.cluster", config.cluster.clone()),
    ];
    let mut resource = BTreeMap::from(own.map(|(key, value)| (key.to_owned(), value)));
    for entry in variables.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or("").split_terminator(',') {
        if let Some((key, value)) = entry.split_once('=') {
            let value = value.trim();
            resource
                .insert(key.trim().to_owned(), percent_decode(value).unwrap_or(value.to_owned()));
        } else {
            warnings.push(format!("OTEL_RESOURCE_ATTRIBUTES: expected key=value, got {entry}"));
        }
    }
    if let Some(name) = variables.get("OTEL_SERVICE_NAME") {
        resource.insert("service.name".to_owned(), name.to_owned());
    }
    resource
}

fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests;
