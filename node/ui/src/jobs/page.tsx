/** The Jobs tab: the table, or the job that the URL names. */

import { may } from "../access";
import { UsagePanel } from "../cluster/usage-panel";
import { routeId } from "../route";
import { JobDetails } from "./details";
import { JobTable } from "./table";
import "./jobs.css";

export function JobsPage() {
  if (routeId.value) return <JobDetails key={routeId.value} id={routeId.value} />;
  // The other roles have their usage on the Cluster page.
  return (
    <div class="cluster">
      <JobTable />
      {!may("view") && <UsagePanel />}
    </div>
  );
}
