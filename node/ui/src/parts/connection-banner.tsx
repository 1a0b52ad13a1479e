/** Says that the page's node does not respond, or that the page has moved to another. */

import { reachable } from "../api";
import { movedTo, otherNodes } from "../nodes";
import { t } from "../texts";

export function ConnectionBanner() {
  const others = otherNodes.value ?? [];
  if (!reachable.value && others.length === 0) return <p class="banner">{t.value.unreachable}</p>;
  if (!reachable.value) {
    return (
      <p class="banner">
        {t.value.noNodeReachable}
        {others.map((origin) => (
          <NodeLink key={origin} origin={origin} />
        ))}
      </p>
    );
  }
  if (!movedTo.value) return null;

  return (
    <p class="banner moved">
      {t.value.movedToNode}
      <NodeLink origin={movedTo.value} />
    </p>
  );
}

function NodeLink({ origin }: { origin: string }) {
  return (
    <>
      {" "}
      <a href={`${origin}/${location.hash}`} target="_blank" rel="noopener">
        {origin}
      </a>
    </>
  );
}
