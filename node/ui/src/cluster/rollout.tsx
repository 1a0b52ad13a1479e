/** The current or last rollout, with the probe images of both versions. */

import { may } from "../access";
import { clockAheadMs, clusterNow } from "../api";
import { moment, span } from "../format";
import { useImageUrl } from "../parts/image-url";
import { locale, t } from "../texts";
import type { Models, ProbeImage, Rollout } from "../wire";
import { askPromote, askRollBack } from "./model-actions";
import { canRollBack, phasesOf, progressOf, versionName } from "./models";
import { nowMs } from "./state";

interface Props {
  current: Models;
  rollout: Rollout;
}

export function RolloutSection({ current, rollout }: Props) {
  const [stable, candidate] = [
    versionName(current, rollout.from),
    versionName(current, rollout.to),
  ];
  const { rollback, candidate_succeeded: succeeded, candidate_failed: failed, strikes } = rollout;
  const probes = rollout.probes.filter((probe) => probe.stable || probe.candidate);
  return (
    <div class="rollout">
      <div class="section-head">
        <h3>
          {t.value.rolloutOf(stable, candidate)}
          <span class={`tag ${rollback ? "fail" : "strong"}`} role="status">
            {t.value.rolloutPhase(rollout.phase)}
          </span>
        </h3>
        <span class="hint">
          {t.value.startedAt(moment(rollout.started_ms, clusterNow(), locale.value))}
        </span>
        {may("admin") && rollout.phase === "canary" && (
          <button type="button" onClick={() => askPromote(current, rollout)}>
            {t.value.promote}
          </button>
        )}
        {may("admin") && canRollBack(current) && (
          <button type="button" onClick={() => askRollBack(current, rollout)}>
            {t.value.rollBack}
          </button>
        )}
      </div>
      <Phases current={current} rollout={rollout} />
      {rollback && (
        <p class={`callout ${rollback.cause === "requested" ? "warn" : "fail"}`}>
          <strong>{t.value.rollbackCause(rollback.cause, rollback.node)}</strong>
          {rollback.detail && <span>{t.value.failureText(rollback.detail)}</span>}
        </p>
      )}
      {succeeded + failed + strikes > 0 && (
        <p class="hint">{t.value.candidateJobs(succeeded, failed + strikes, strikes)}</p>
      )}
      {probes.length > 0 && (
        <ul class="probes" aria-label={t.value.probeImages}>
          {probes.map(({ prompt, ...images }) => (
            <li key={prompt}>
              <ProbeFigure image={images.stable} prompt={prompt} version={stable} />
              <ProbeFigure image={images.candidate} prompt={prompt} version={candidate} />
              <p class="hint">{prompt}</p>
            </li>
          ))}
        </ul>
      )}
    </div>
  );
}

function Phases({ current, rollout }: Props) {
  const progress = progressOf(current, nowMs.value + clockAheadMs.value, t.value);
  if (!progress) return null;
  return (
    <>
      <ol class="phases">
        {phasesOf(rollout).map((phase) => (
          <li key={phase} aria-current={phase === rollout.phase ? "step" : undefined}>
            {t.value.rolloutPhase(phase)}
          </li>
        ))}
      </ol>
      <p>{progress.text}</p>
      {progress.fraction !== null && (
        <progress value={progress.fraction} aria-label={t.value.rolloutPhase(rollout.phase)} />
      )}
    </>
  );
}

interface FigureProps {
  image: ProbeImage | null;
  prompt: string;
  version: string;
}

function ProbeFigure({ image, prompt, version }: FigureProps) {
  const { src, isLost, onError } = useImageUrl(image?.url ?? "");
  return (
    <figure>
      {image && !isLost ? (
        <a href={src ?? image.url} target="_blank" rel="noopener">
          <img src={src} alt={t.value.probeAlt(prompt, version)} onError={onError} />
        </a>
      ) : (
        <span class="hint">{image ? t.value.pictureGone : t.value.probeNotRun}</span>
      )}
      <figcaption>
        <strong>{version}</strong> {image && span(image.elapsed_ms)}
      </figcaption>
    </figure>
  );
}
