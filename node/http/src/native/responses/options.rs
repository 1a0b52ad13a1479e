//! What the responses derive from the table of parameters.

use atelier_json::{list, responses};
use atelier_prompt::options::{self, Parameter, SIDE_MULTIPLE, Values};
use serde::{Serialize, Serializer};
use serde_json::Value;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};

responses! {
    /// The type, range and default of one parameter of a job
    JobParameter(row: &Parameter, feature_level: u32) {
        /// Whether the cluster's feature level allows it
        available: bool = row.level <= feature_level,
        /// The heading under which a form shows it
        group: String = row.group.title().to_owned(),
        help: String,
        /// number, integer or string
        value_type: String = row.json_type().to_owned(),
    } optional {
        /// Of a ControlNet: its lowest scale
        minimum: f64 = range(row).map(|(minimum, _)| minimum),
        maximum: f64 = range(row).map(|(_, maximum)| maximum),
        multiple_of: u32 = matches!(row.values, Values::Side(_))
            .then_some(if feature_level < options::editing::LEVEL { SIDE_MULTIPLE } else { 1 }),
        choices: Vec<JobParameterChoice> = match row.values {
            Values::Choice(choices) => Some(list(choices, JobParameterChoice::new)),
            _ => None,
        },
        /// As text. Absent if the model decides, or if leaving the parameter out turns it off
        default: String = row.default.map(str::to_owned),
        /// An option's key in the parameters that images carry
        infotext_key: String = options::named()
            .any(|option| option.name == row.name)
            .then(|| row.infotext_key.to_owned()),
    };

    JobParameterChoice(choice: &options::Choice) {
        name: String,
        /// Its name in stable-diffusion-webui, which is accepted too
        label: String,
    };
}

/// Descriptions by name, in the order of the table.
pub(crate) struct JobParameters(Vec<(&'static str, JobParameter)>);

impl JobParameters {
    pub(crate) fn new(rows: impl Iterator<Item = &'static Parameter>, feature_level: u32) -> Self {
        Self(rows.map(|row| (row.name, JobParameter::new(row, feature_level))).collect())
    }
}

impl Serialize for JobParameters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, parameter)| (name, parameter)))
    }
}

fn range(row: &Parameter) -> Option<(f64, f64)> {
    match &row.values {
        Values::Number(range) | Values::ControlNet(range) => Some((*range.start(), *range.end())),
        Values::Integer(range) | Values::Side(range) => {
            Some((f64::from(*range.start()), f64::from(*range.end())))
        }
        _ => None,
    }
}

/// Returns the options that a job has.
pub(super) fn of_job(params: &super::wire::TextToImage) -> serde_json::Map<String, Value> {
    options::values(params).into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Lists the options as properties of a job. They have no range or list of names, since a later
/// release may extend those.
pub(super) fn properties() -> impl Iterator<Item = (String, RefOr<Schema>)> {
    options::named().map(|option| {
        let schema_type = match option.json_type() {
            "number" => Type::Number,
            "integer" => Type::Integer,
            _ => Type::String,
        };
        let default = option.default.map(|text| format!(". The default is {text}"));
        let description = Some(format!("{}{}", option.help, default.unwrap_or_default()));
        let schema = ObjectBuilder::new().schema_type(schema_type).description(description);
        (option.name.to_owned(), RefOr::T(Schema::Object(schema.build())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::features::LATEST;
    use atelier_state::limits::{PRIORITY_DEFAULT, PRIORITY_MAX};

    #[test]
    fn the_web_ui_starts_with_the_current_table() {
        #[derive(Serialize)]
        struct Table {
            parameters: JobParameters,
            options: JobParameters,
        }
        let parameters = JobParameters::new(options::basic(), LATEST);
        let table = Table { parameters, options: JobParameters::new(options::named(), LATEST) };
        let generated = serde_json::to_string_pretty(&table).expect("JSON") + "\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../ui/src/draw/table.json");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, &generated).expect(path);
        }
        let stored = std::fs::read_to_string(path).expect(path);
        assert_eq!(stored, generated, "UPDATE_GOLDEN=1 rewrites it");
    }

    #[test]
    fn the_table_agrees_with_the_replicated_state() {
        assert!(options::named().all(|option| option.level <= LATEST));
        let priority = options::parameter("priority").expect("a row").schema();
        assert_eq!(priority["maximum"], PRIORITY_MAX);
        assert_eq!(priority["default"], PRIORITY_DEFAULT);
    }
}
