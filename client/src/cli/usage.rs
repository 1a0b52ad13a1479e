//! `atelier usage`: the totals of each tenant, as a table, a document or CSV.

use atelier_client::{UsageQuery, UsageRow};
use clap::builder::NonEmptyStringValueParser;

use crate::cli::connection::args::StaleArgs;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::Body;
use crate::cli::output::text::{note, plain, spreadsheet_text};

const HEADER: [&str; 7] =
    ["day", "tenant", "jobs", "images", "megapixel_steps", "engine_seconds", "tokens"];
/// In a table, the tenant of the row that sums those which a day does not record by name.
const OTHERS: &str = "(others)";

#[derive(Debug, clap::Args)]
pub(crate) struct UsageArgs {
    /// First day in UTC, such as 2026-12-01, or a number of days that ends today [default: the 30
    /// days up to --until]
    #[arg(long, value_name = "DATE|DAYSd")]
    since: Option<String>,
    /// Last day in UTC [default: today]
    #[arg(long, value_name = "DATE", value_parser = NonEmptyStringValueParser::new())]
    until: Option<String>,
    /// Only this tenant [default: all that your key may see]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// One row for each day and tenant
    #[arg(long)]
    daily: bool,
    /// Print CSV instead of a table
    #[arg(long)]
    csv: bool,
    #[command(flatten)]
    stale: StaleArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(crate) async fn run(context: &Context, args: UsageArgs) -> Result<Exit, Failure> {
    if args.csv && context.output.is_json() {
        let what = "--csv and --format both select the output; use only one";
        return Err(Failure::new(Exit::Usage, what));
    }
    let mut query = UsageQuery::default();
    (query.since, query.until) = (args.since, args.until);
    (query.tenant, query.daily) = (args.tenant, args.daily);
    let reader = Reader::new(context, args.stale).await?;
    let usage = reader.client.usage(&query).await?;
    if context.output.is_json() {
        reader.document(context, Body::Usage(usage.into()))?;
        return Ok(Exit::Ok);
    }
    let first = usize::from(!args.daily);
    let row = |row: &UsageRow| cells(row, args.csv).split_off(first);
    let rows: Vec<_> = usage.rows.iter().map(row).collect();
    if args.csv {
        context.output.bytes(&csv(&HEADER[first..], &rows)?)?;
    } else {
        context.output.table(&HEADER[first..], &rows)?;
    }
    note(&format!("usage from {} to {} (UTC)", usage.since, usage.until));
    reader.told();
    Ok(Exit::Ok)
}

fn cells(row: &UsageRow, is_csv: bool) -> Vec<String> {
    let (day, tenant) = (row.day.as_deref().unwrap_or_default(), row.tenant.as_deref());
    // CSV is summed by other programs, so it is not rounded.
    let number = |value: f64| if is_csv { value.to_string() } else { format!("{value:.1}") };
    let text = |text: &str| if is_csv { spreadsheet_text(&plain(text)) } else { text.to_owned() };
    vec![
        text(day),
        text(tenant.unwrap_or(if is_csv { "" } else { OTHERS })),
        row.jobs.to_string(),
        row.images.to_string(),
        number(row.megapixel_steps),
        number(row.engine_seconds),
        row.tokens.to_string(),
    ]
}

fn csv(header: &[&str], rows: &[Vec<String>]) -> std::io::Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(header)?;
    rows.iter().try_for_each(|row| writer.write_record(row))?;
    writer.into_inner().map_err(csv::IntoInnerError::into_error)
}
