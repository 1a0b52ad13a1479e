//! Each variable takes effect or is reported.

use super::*;

const OWN: &str = "http://own:4317";
const COLLECTOR: (&str, &str) = ("EXPORTER_OTLP_ENDPOINT", "http://general:4317");

fn read(own: &str, variables: &[(&str, &str)]) -> Result<Option<Settings>> {
    let mut config = Config::default();
    config.otlp_endpoint = own.to_owned();
    let all = variables.iter().map(|(name, value)| (format!("OTEL_{name}"), (*value).to_owned()));
    Settings::read(&config, &Variables(all.collect()))
}

fn settings(variables: &[(&str, &str)]) -> Settings {
    read(OWN, variables).expect("valid").expect("enabled")
}

#[test]
fn the_endpoint_follows_the_configuration_then_the_environment() {
    let check = |own, variables: &[(&str, &str)], expected: Option<&str>| {
        let endpoint = read(own, variables).expect("valid").map(|settings| settings.endpoint);
        assert_eq!(endpoint.as_deref(), expected, "{variables:?}");
    };
    check("", &[], None);
    check("", &[COLLECTOR], Some(COLLECTOR.1));
    check("", &[COLLECTOR, ("EXPORTER_OTLP_TRACES_ENDPOINT", "a:1")], Some("https://a:1"));
    check("a:1", &[COLLECTOR, ("EXPORTER_OTLP_INSECURE", "True")], Some("http://a:1"));
    check("", &[COLLECTOR, ("SDK_DISABLED", "TRUE")], None);
    check(OWN, &[("SDK_DISABLED", "true")], None);
    check(OWN, &[("TRACES_EXPORTER", "None")], None);
    let http = ("EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    check("", &[COLLECTOR, http, ("EXPORTER_OTLP_TRACES_PROTOCOL", "grpc")], Some(COLLECTOR.1));
}

#[test]
fn a_variable_that_prevents_exporting_is_named() {
    for variable in [
        ("EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf"),
        ("TRACES_EXPORTER", "zipkin"),
        ("EXPORTER_OTLP_CERTIFICATE", "missing.pem"),
    ] {
        let error = read("", &[(COLLECTOR.0, "a:1"), variable]).err().expect("an error");
        assert!(error.to_string().contains(variable.0), "{error}");
    }
}

#[test]
fn a_variable_that_is_ignored_is_named() {
    let ratio = ("TRACES_SAMPLER", "traceidratio");
    for variable in [
        ("EXPORTER_OTLP_PROTOCOL", "http/json"),
        ("TRACES_EXPORTER", "otlp,console"),
        ("TRACES_SAMPLER", "xray"),
        ("TRACES_SAMPLER_ARG", "0,5"),
        ("EXPORTER_OTLP_HEADERS", "Authorization: secret"),
        ("RESOURCE_ATTRIBUTES", "production"),
        ("BSP_SCHEDULE_DELAY", "100"),
    ] {
        let warnings = settings(&[ratio, variable]).warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(variable.0)), "{warnings:?}");
        assert!(!warnings[0].contains("secret"));
    }
}

#[test]
fn the_sampler_and_the_resource_follow_the_environment() {
    let Settings { sampler, resource, .. } = settings(&[
        ("TRACES_SAMPLER", "parentbased_traceidratio"),
        ("TRACES_SAMPLER_ARG", "0.25"),
        ("SERVICE_NAME", "images"),
        ("RESOURCE_ATTRIBUTES", "service.name=other, service.instance.id=rack%201"),
    ]);
    assert_eq!(sampler, Sampler { parent_based: true, ratio: 0.25 });
    assert_eq!(resource["service.name"], "images");
    assert_eq!(resource["service.instance.id"], "rack 1");
}
