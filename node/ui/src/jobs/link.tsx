/** A link to the filtered job table; plain text for a role that cannot list jobs. */

import type { ComponentChildren } from "preact";
import { may } from "../access";
import { t } from "../texts";
import { type Filters, jobsHref } from "./filters";

export function JobsLink({ children, ...filters }: Filters & { children: ComponentChildren }) {
  if (!may("generate")) return <>{children}</>;
  return (
    <a href={jobsHref(filters)} title={t.value.showJobs}>
      {children}
    </a>
  );
}
