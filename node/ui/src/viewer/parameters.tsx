/** The list of everything that determines a job's images. */

import { type ComponentChildren, Fragment } from "preact";
import { SourcePicture } from "../draw/picture";
import { takes } from "../draw/takes";
import { t } from "../texts";
import { parameterRows, type Row, type Subject } from "./parameter-rows";
import "./viewer.css";

/** `children` are further rows of the list. */
export function JobParameters({
  children,
  ...subject
}: Subject & { children?: ComponentChildren }) {
  return (
    <dl class="facts parameters">
      {parameterRows(subject, t.value, takes.value).map((row) => (
        <Fragment key={row.label}>
          <dt>{row.label}</dt>
          <dd>
            <ParameterValue row={row} prompt={subject.job.prompt} />
          </dd>
        </Fragment>
      ))}
      {children}
    </dl>
  );
}

export function ParameterValue({ row: { value, kind }, prompt }: { row: Row; prompt: string }) {
  if (!kind) return <>{value}</>;
  return (
    <span class="buttons">
      {kind !== "weights" && <SourcePicture digest={value} prompt={prompt} kind={kind} />}
      <span class="code" title={value}>
        {value.slice(0, 12)}
      </span>
    </span>
  );
}
