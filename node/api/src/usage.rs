//! Reports the tenants' usage and the scaling signal.

use crate::error::refused_by_pool;
use crate::gateway::Common;
use crate::messages::errors;
use crate::models::excerpt;
use crate::replica::{Replica, level_needed};
use crate::requests::Requests;
use crate::{Listed, RequestContext, beside, denied};
use atelier_auth::Authenticator;
use atelier_cluster::status::scaling;
use atelier_ports::Clock;
use atelier_proto::client::v1 as wire;
use atelier_proto::rpc;
use atelier_state::features;
use atelier_state::pools::PoolRefusal;
use atelier_state::usage::{DAY_MS, Totals};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use time::{Date, Month, OffsetDateTime};
use tonic::{Code, Status};

/// The period of a request without `since`. It ends with `until`.
const SINCE_DEFAULT: &str = "30d";

/// Reports usage and scaling signals.
#[non_exhaustive]
pub struct Usage {
    replica: Arc<Replica>,
    requests: Arc<Requests>,
    authenticator: Authenticator,
    clock: Arc<dyn Clock>,
}

impl Usage {
    pub(crate) fn new(common: &Common) -> Arc<Usage> {
        Arc::new(Usage {
            replica: common.replica.clone(),
            requests: common.requests.clone(),
            authenticator: common.parts.authenticator.clone(),
            clock: common.parts.clock.clone(),
        })
    }

    /// Returns the scaling signal from this node's state, which is stale without a leader.
    pub async fn read_scaling(&self, context: &RequestContext) -> Result<wire::Scaling, Status> {
        self.requests.measured(context, rpc::GET_SCALING, self.scaling_of(None)).await
    }

    /// As [`Usage::read_scaling`], for a pool. The transport records the metrics.
    ///
    /// # Errors
    /// NOT_FOUND if this node knows no such pool.
    pub async fn pool_scaling(&self, pool: &str) -> Result<wire::Scaling, Status> {
        self.scaling_of(Some(pool.to_owned())).await
    }

    async fn scaling_of(&self, pool: Option<String>) -> Result<wire::Scaling, Status> {
        let (state, clock, raft) = (self.replica.state(), &self.clock, self.replica.raft_status());
        // An older leader does not report how far it has applied.
        let stale = match state.features() >= features::WORKER_CLIENTS {
            true => !self.replica.leader.liveness.is_current(clock.now()),
            false => !(raft.is_led() && raft.follows_closely()),
        };
        let now_ms = clock.wall_ms();
        let signal = move || match pool {
            None => Ok(scaling::at(&state, now_ms)),
            Some(pool) => scaling::of_pool(&state, &pool, now_ms)
                .ok_or_else(|| refused_by_pool(PoolRefusal::Unknown, &pool, "")),
        };
        Ok(wire::Scaling { stale, ..beside(signal).await?? })
    }

    /// Lists the usage that the caller may see.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a bad period, PERMISSION_DENIED for another tenant than the key's, and
    /// UNAVAILABLE without a leader, unless the context allows stale reads.
    pub async fn read_usage(
        &self,
        context: &RequestContext,
        request: wire::GetUsageRequest,
    ) -> Result<Listed<wire::GetUsageReply>, Status> {
        let read = async {
            // Its rule would let a node serve it that may have missed a revocation.
            self.authenticator.check_current().map_err(denied)?;
            let days = days_of(&request, self.clock.wall_ms() / DAY_MS)?;
            let tenant = match (context.principal.identity.confined_to(), request.tenant.as_str()) {
                (Some(own), named) if named.is_empty() || named == own => Some(own.to_owned()),
                (Some(own), _) => {
                    return Err(errors::usage_of_other_tenant(own).status(Code::PermissionDenied));
                }
                (None, named) => Some(named.to_owned()).filter(|named| !named.is_empty()),
            };
            let state = self.replica.state();
            level_needed(&state, features::FLEET, errors::usage_needs_level)?;
            let (since, until) = (date_of(*days.start()), date_of(*days.end()));
            let rows = beside(move || rows(state.usage(), days, tenant.as_deref(), request.daily));
            Ok(wire::GetUsageReply { since, until, rows: rows.await? })
        };
        self.requests.listed(context, rpc::GET_USAGE, read).await
    }
}

fn days_of(request: &wire::GetUsageRequest, today: u64) -> Result<RangeInclusive<u64>, Status> {
    let invalid =
        |field, text| errors::usage_day_invalid(field, excerpt(text)).status(Code::InvalidArgument);
    let until = match request.until.trim() {
        "" => today,
        text => day_of(text).ok_or_else(|| invalid("until", text))?,
    };
    let text = crate::or_default(request.since.trim(), SINCE_DEFAULT);
    let last = if request.since.trim().is_empty() { until.min(today) } else { today };
    let since = match text.strip_suffix(['d', 'D']).and_then(|days| days.parse::<u64>().ok()) {
        Some(days @ 1..) => last.saturating_sub(days - 1),
        _ => day_of(text).ok_or_else(|| invalid("since", text))?,
    };
    if since > until {
        let message = errors::usage_range_empty(date_of(since), date_of(until));
        return Err(message.status(Code::InvalidArgument));
    }
    Ok(since..=until)
}

/// Parses `YYYY-MM-DD`.
fn day_of(text: &str) -> Option<u64> {
    let [year, month, day] = text.split('-').collect::<Vec<_>>()[..] else { return None };
    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
    (date - OffsetDateTime::UNIX_EPOCH.date()).whole_days().try_into().ok()
}

fn date_of(day: u64) -> String {
    let seconds = i64::try_from(day.saturating_mul(DAY_MS) / 1_000).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds).map_or(Date::MAX, |it| it.date()).to_string()
}

fn rows(
    usage: &atelier_state::usage::Usage,
    days: RangeInclusive<u64>,
    tenant: Option<&str>,
    is_daily: bool,
) -> Vec<wire::UsageRow> {
    let mut sums = BTreeMap::<(Option<u64>, &str), Totals>::new();
    for (day, tenants) in usage.days.range(days) {
        for (name, totals) in
            tenants.iter().filter(|(name, _)| tenant.is_none_or(|it| ***name == *it))
        {
            sums.entry((is_daily.then_some(*day), name)).or_default().add(totals);
        }
    }
    let row = |((day, tenant), totals): ((Option<u64>, &str), Totals)| wire::UsageRow {
        day: day.map(date_of).unwrap_or_default(),
        tenant: tenant.to_owned(),
        jobs: totals.jobs,
        images: totals.images,
        megapixel_steps: totals.consumed.pixel_steps as f64 / 1e6,
        engine_seconds: totals.consumed.engine_us as f64 / 1e6,
        tokens: totals.consumed.tokens,
    };
    sums.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_number_of_days_or_two_dates() {
        let today = day_of("2026-03-02").expect("a date");
        let period = |since: &str, until: &str| {
            let (since, until) = (since.to_owned(), until.to_owned());
            let request = wire::GetUsageRequest { since, until, ..Default::default() };
            let days = days_of(&request, today).ok()?;
            Some(format!("{} {}", date_of(*days.start()), date_of(*days.end())))
        };
        assert_eq!(period("", "").as_deref(), Some("2026-02-01 2026-03-02"));
        assert_eq!(period("1d", "").as_deref(), Some("2026-03-02 2026-03-02"));
        assert_eq!(period("99999999d", "").as_deref(), Some("1970-01-01 2026-03-02"));
        assert_eq!(period("2026-1-5", "2026-01-31").as_deref(), Some("2026-01-05 2026-01-31"));
        for (since, until) in [("0d", ""), ("30", ""), ("2026-02-30", ""), ("1d", "2026-01-01")] {
            assert_eq!(period(since, until), None, "{since} {until}");
        }
    }
}
