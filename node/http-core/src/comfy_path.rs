//! Recognizes the paths of ComfyUI's API.

/// The first segments of ComfyUI's routes, including those that only its editor uses.
const SEGMENTS: &str = "prompt queue history view upload interrupt object_info models system_stats \
    ws free embeddings experiment extensions features global_subgraphs i18n jobs settings userdata \
    users view_metadata workflow_templates";

/// Returns a path without `/pools/NAME` and `/api`; `None` if it is not one of ComfyUI's.
pub fn route_of(path: &str) -> Option<&str> {
    let in_pool = path.strip_prefix("/pools/").map(|it| it.find('/').map_or("", |at| &it[at..]));
    let path = in_pool.unwrap_or(path);
    let route = path.strip_prefix("/api").filter(|rest| rest.starts_with('/')).unwrap_or(path);
    let segment = route.split('/').nth(1).unwrap_or_default();
    (in_pool.is_some() || SEGMENTS.split(' ').any(|known| known == segment)).then_some(route)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_is_removed_and_no_other_api_is_matched() {
        for prefix in ["", "/api", "/pools/api", "/pools/a/api"] {
            assert_eq!(route_of(&format!("{prefix}/history/7")), Some("/history/7"));
        }
        for other in ["/", "/api", "/api/v1/queue", "/v1/models", "/apiqueue", "/assets/ws", "*"] {
            assert_eq!(route_of(other), None, "{other}");
        }
    }
}
