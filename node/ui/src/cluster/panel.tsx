/** A part of the cluster page: its title, and what there is instead of what could not be asked. */

import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { age } from "../format";
import { Icon } from "../parts/icon";
import { Problem } from "../parts/problem";
import { t, whyOf } from "../texts";
import { nowMs, type Source } from "./state";

const phone = matchMedia("(max-width: 560px)");
const isPhone = signal(phone.matches);
phone.addEventListener("change", () => (isPhone.value = phone.matches));
/** By section id, so that a section is still open after a visit to another page. */
const unfolded = signal<Record<string, boolean>>({});

interface Heading {
  id: string;
  title: string;
  /** Beside the title. */
  aside?: ComponentChildren;
  /** On a phone, shows only the title until it is tapped. */
  folds?: boolean;
}

interface Content<T> {
  source: Source<T>;
  children: (data: T) => ComponentChildren;
}

export function Panel<T>({ source, aside, children, ...heading }: Heading & Content<T>) {
  return (
    <Section {...heading} aside={source.seen.value.data !== null && aside}>
      <Loaded source={source}>{children}</Loaded>
    </Section>
  );
}

export function Section({ id, title, aside, folds, children }: Heading & { children: ComponentChildren }) {
  const canFold = folds && isPhone.value;
  const isOpen = !canFold || unfolded.value[id] === true;
  const toggle = () => (unfolded.value = { ...unfolded.value, [id]: !isOpen });
  return (
    <section class={`panel ${canFold ? "folds" : ""}`} id={id} aria-labelledby={`${id}-title`}>
      <div class="section-head">
        <h2 id={`${id}-title`}>
          {canFold ? <button type="button" aria-expanded={isOpen} onClick={toggle}><Icon name="next" />{title}</button> : title}
        </h2>
        {isOpen && aside}
      </div>
      {isOpen && children}
    </section>
  );
}

/** Shows a source's data, or why there is none. */
export function Loaded<T>({ source, children }: Content<T>) {
  const { data, atMs, problem } = source.seen.value;
  if (data) return <>{problem && <p class="bad">{t.value.staleFor(age(nowMs.value - atMs))}</p>}{children(data)}</>;
  if (!problem) return <p class="empty">{t.value.loading}</p>;
  if (problem.refusal === "missing") return <p class="empty">{t.value.missing}</p>;
  return <Problem text={t.value.failedToLoad(whyOf(problem))} error={problem} />;
}

export function Columns({ names }: { names: string[] }) {
  return <>{names.map((name) => <th key={name} scope="col">{name}</th>)}</>;
}

interface TableProps {
  label: string;
  head: ComponentChildren;
  /**
   * On a phone each row is a list of its own, in which cells go by their `data-name`. Cells that are `spare` are left
   * out below 900 pixels.
   */
  listed?: boolean;
  children: ComponentChildren;
}

/** A table that scrolls by itself where the page is narrow. */
export function Table({ label, head, listed, children }: TableProps) {
  return (
    <div class={`scrolls ${listed ? "listed" : ""}`} role="group" aria-label={label} tabIndex={0}>
      <table>
        <thead><tr>{head}</tr></thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}
