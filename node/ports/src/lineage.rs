//! Cluster names with a lineage, such as `studio@1-00000009`. Each recovery begins a new lineage.

/// Splits the name of a cluster from its lineage.
pub fn base_of(cluster: &str) -> &str {
    cluster.split_once(LINEAGE_MARK).map_or(cluster, |(base, _)| base)
}

/// How often a cluster was recovered; 0 for never.
pub fn generation_of(cluster: &str) -> u64 {
    let lineage = cluster.split_once(LINEAGE_MARK).map_or("", |(_, lineage)| lineage);
    lineage.split_once('-').and_then(|(number, _)| number.parse().ok()).unwrap_or(0)
}

/// Between the name and the lineage; no name has it.
pub const LINEAGE_MARK: char = '@';
