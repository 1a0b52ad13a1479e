/** What a workflow has besides its files: its graph, and its outputs that are text. */

import { Fragment } from "preact";
import { useMemo, useState } from "preact/hooks";
import { type ApiError, call, getPicture } from "../api";
import { Loaded, Section } from "../cluster/panel";
import { Source, useSources } from "../cluster/state";
import { t, whyOf } from "../texts";
import { saveFile } from "../viewer/save-file";
import type { Job } from "../wire";
import { textOutputs } from "./files";
import { type Manifest, RETRY_MS } from "./packed";
import "./pools.css";

/** Downloads the stored request, which `atelier workflow run` accepts. */
export function WorkflowButton({ job }: { job: Job }) {
  const [error, setError] = useState<ApiError | null>(null);
  const url = job.workflow?.request_url;
  if (!url) return null;
  const download = () => {
    setError(null);
    getPicture(url).then((blob) => saveFile(blob, `workflow_${job.id}.json`), setError);
  };
  return (
    <>
      <button type="button" onClick={download}>
        {t.value.downloadWorkflow}
      </button>
      {error && (
        <span class="fault" role="alert">
          {t.value.viewerDownloadFailed(whyOf(error))}
        </span>
      )}
    </>
  );
}

/** For a workflow that has succeeded. */
export function TextOutputs({ id }: { id: string }) {
  const source = useMemo(() => {
    const read = () => call<Manifest>(`/api/v1/jobs/${encodeURIComponent(id)}/outputs`);
    return new Source(read, ({ data }) => (data ? Infinity : RETRY_MS));
  }, [id]);
  useSources([source]);
  const { data, problem } = source.seen.value;
  const texts = textOutputs(data?.outputs ?? {});
  if (texts.length === 0 && !problem) return null;
  return (
    <Section id="job-texts" title={t.value.textOutputs}>
      <Loaded source={source}>
        {() => (
          <dl class="facts parameters text-outputs">
            {texts.map(([node, text]) => (
              <Fragment key={node}>
                <dt>{t.value.workflowNode(node)}</dt>
                <dd>{text}</dd>
              </Fragment>
            ))}
          </dl>
        )}
      </Loaded>
    </Section>
  );
}
