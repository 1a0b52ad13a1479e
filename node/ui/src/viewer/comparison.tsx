/** Two images side by side or under a slider, with the parameters in which they differ. */

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { takes } from "../draw/takes";
import { t } from "../texts";
import { compare } from "./compare-state";
import { useFullImage } from "./image";
import { differingRows, parameterRows, type Subject } from "./parameter-rows";
import { ParameterValue } from "./parameters";
import "./comparison.css";

export function Comparison({ pair: [a, b] }: { pair: [Tile, Tile] }) {
  const [hasSlider, setSlider] = useState(false);
  const first = useFullImage(a);
  const second = useFullImage(b);
  return (
    <div class="viewer comparison">
      <Images hasSlider={hasSlider}>
        <figure>
          {first.element}
          <figcaption>A</figcaption>
        </figure>
        <figure>
          {second.element}
          <figcaption>B</figcaption>
        </figure>
      </Images>
      <div class="viewer-actions">
        <button type="button" aria-pressed={!hasSlider} onClick={() => setSlider(false)}>
          {t.value.compareSideBySide}
        </button>
        <button type="button" aria-pressed={hasSlider} onClick={() => setSlider(true)}>
          {t.value.compareSlider}
        </button>
        <button type="button" class="quiet" onClick={() => compare(b, a)}>
          {t.value.compareSwap}
        </button>
      </div>
      <div class="viewer-details">
        {a.picture.digest === b.picture.digest && <p>{t.value.compareIdentical}</p>}
        <Differences
          a={{ job: a.job, seed: a.picture.seed, size: first.size }}
          b={{ job: b.job, seed: b.picture.seed, size: second.size }}
        />
      </div>
    </div>
  );
}

/** The slider is an invisible range input over the images, for mouse, touch and keyboard alike. */
function Images({ hasSlider, children }: { hasSlider: boolean; children: ComponentChildren }) {
  const [percent, setPercent] = useState(50);
  return (
    <div class={`compared ${hasSlider ? "overlaid" : ""}`} style={{ "--split": `${percent}%` }}>
      {children}
      {hasSlider && (
        <input
          type="range"
          aria-label={t.value.compareDivider}
          value={percent}
          onInput={(event) => setPercent(event.currentTarget.valueAsNumber)}
        />
      )}
    </div>
  );
}

function Differences({ a, b }: { a: Subject; b: Subject }) {
  const rowsOf = (subject: Subject) => parameterRows(subject, t.value, takes.value);
  const rows = differingRows(rowsOf(a), rowsOf(b));
  if (rows.length === 0) return <p class="empty">{t.value.compareSameParameters}</p>;
  return (
    <table>
      <thead>
        <tr>
          <th scope="col">{t.value.compareDifferences}</th>
          <th scope="col">
            <a href={`#/jobs/${a.job.id}`}>A</a>
          </th>
          <th scope="col">
            <a href={`#/jobs/${b.job.id}`}>B</a>
          </th>
        </tr>
      </thead>
      <tbody>
        {rows.map(([label, left, right]) => (
          <tr key={label}>
            <th scope="row">{label}</th>
            <td>{left ? <ParameterValue row={left} prompt={a.job.prompt} /> : "–"}</td>
            <td>{right ? <ParameterValue row={right} prompt={b.job.prompt} /> : "–"}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
