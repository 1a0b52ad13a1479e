/** English texts for pools and workflows. */

export const poolsEn = {
  pool: "Pool",
  poolsTitle: "Pools",
  poolProtocol: "Protocol",
  poolWorkers: "Workers",
  poolTenants: "Tenants",
  everyTenant: "all",
  confirmTenants: (pool: string) => `Change the tenants of ${pool}`,
  poolTenantsHint: "Names separated by commas, or * for all. Empty restores the default.",
  poolTrust:
    "A workflow can read the files of other tenants and run code on the pool's servers. " +
    "List only tenants that trust each other.",
  onlyForPool: (pool: string) => `only pool ${pool}`,

  workflowNodes: "Workflow nodes",
  workflowInputs: "Input files",
  workflowNode: (id: string) => `Node ${id}`,
  runningNode: (id: string) => `workflow node ${id}`,
  downloadWorkflow: "Download workflow",
  textOutputs: "Text outputs",
  jobFiles: "Files",
  moreFiles: (left: number) => `Show more (${left} left)`,
};
