/** The Jobs tab: the table, or the job that the URL names. */

import { routeId } from "../route";
import { JobDetails } from "./details";
import { JobTable } from "./table";
import "./jobs.css";

export function JobsPage() {
  return routeId.value ? <JobDetails key={routeId.value} id={routeId.value} /> : <JobTable />;
}
