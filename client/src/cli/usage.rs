//! `atelier usage`: the totals of each tenant, as a table, a document or CSV.

use atelier_client::{UsageQuery, UsageRow};
use clap::builder::NonEmptyStringValueParser;
use csv::Terminator;

use crate::cli::connection::args::StaleArgs;
use crate::cli::connection::context::Context;
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::format::OutputArgs;
use crate::cli::output::json::Body;
use crate::cli::output::json::fleet::UsageView;
use crate::cli::output::spreadsheet::{BYTE_ORDER_MARK, Cell, Sheet};
use crate::cli::output::text::{note, plain};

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
    /// Print CSV for a spreadsheet: with a byte order mark, and ' before a tenant that would become
    /// a number or a date
    #[arg(long)]
    excel: bool,
    #[command(flatten)]
    stale: StaleArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(crate) async fn run(context: &Context, args: UsageArgs) -> Result<Exit, Failure> {
    let is_csv = args.csv || args.excel;
    if is_csv && context.output.is_json() {
        let flag = if args.excel { "--excel" } else { "--csv" };
        let what = format!("{flag} and --format both select the output; use only one");
        return Err(Failure::new(Exit::Usage, what));
    }
    let mut query = UsageQuery::default();
    (query.since, query.until) = (args.since, args.until);
    (query.tenant, query.daily) = (args.tenant, args.daily);
    let reader = Reader::new(context, args.stale).await?;
    let usage = reader.client.usage(&query).await?;
    if context.output.is_json() {
        reader.document(context, Body::Usage(UsageView::new(&usage)))?;
        return Ok(Exit::Ok);
    }
    let first = usize::from(!args.daily);
    if is_csv {
        context.output.bytes(&csv(&usage.rows, first, args.excel)?)?;
    } else {
        let rows: Vec<_> = usage.rows.iter().map(|row| cells(row).split_off(first)).collect();
        context.output.table(&HEADER[first..], &rows)?;
    }
    note(&format!("usage from {} to {} (UTC)", usage.since, usage.until));
    reader.told();
    Ok(Exit::Ok)
}

fn cells(row: &UsageRow) -> Vec<String> {
    vec![
        row.day.clone().unwrap_or_default(),
        row.tenant.as_deref().unwrap_or(OTHERS).to_owned(),
        row.jobs.to_string(),
        row.images.to_string(),
        format!("{:.1}", row.megapixel_steps),
        format!("{:.1}", row.engine_seconds),
        row.tokens.to_string(),
    ]
}

/// Writes the columns from `first` on. Other programs sum them, so they are not rounded.
fn csv(rows: &[UsageRow], first: usize, for_excel: bool) -> std::io::Result<Vec<u8>> {
    let mark = if for_excel { BYTE_ORDER_MARK } else { "" };
    let text = if for_excel { Cell::ExcelText } else { Cell::Text };
    let mut bytes = format!("{mark}{}\n", HEADER[first..].join(",")).into_bytes();
    let mut sheet = Sheet::new(&mut bytes, Terminator::Any(b'\n'));
    for row in rows {
        let cells = [
            Cell::Value(plain(row.day.as_deref().unwrap_or_default())),
            text(plain(row.tenant.as_deref().unwrap_or_default())),
            Cell::Value(row.jobs.to_string()),
            Cell::Value(row.images.to_string()),
            Cell::Value(row.megapixel_steps.to_string()),
            Cell::Value(row.engine_seconds.to_string()),
            Cell::Value(row.tokens.to_string()),
        ];
        sheet.append(cells.into_iter().skip(first))?;
    }
    drop(sheet);
    Ok(bytes)
}
