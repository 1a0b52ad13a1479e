/** The cluster's last events, newest first. */

import { clusterNow } from "../api";
import { moment } from "../format";
import { locale, t } from "../texts";
import { Panel, Table } from "./panel";
import { events } from "./state";

export function EventsPanel() {
  const known = events.seen.value.data;
  if (known && !known.events?.length) return null;
  const texts = t.value;
  const when = (ms: number): string => moment(ms, clusterNow(), locale.value);
  const head = [texts.when, texts.eventName, texts.eventEnded].map((name) => (
    <th key={name} scope="col">
      {name}
    </th>
  ));
  return (
    <Panel id="events" title={texts.eventsTitle} source={events} folds>
      {({ events = [] }) => (
        <Table label={texts.eventsTitle} head={head} listed>
          {[...events]
            .reverse()
            .map(({ kind, node, region, count, first_ms, last_ms, ended_ms }) => (
              <tr key={`${kind} ${node} ${region} ${first_ms}`}>
                <td class="fixed" data-name={texts.when}>
                  {when(last_ms)}
                </td>
                <td data-name={texts.eventName}>
                  {texts.eventText(kind, region || String(node))}
                  {count > 1 && texts.comma + texts.eventRepeats(count, when(first_ms))}
                </td>
                <td class="fixed" data-name={texts.eventEnded}>
                  {ended_ms > 0 ? when(ended_ms) : texts.none}
                </td>
              </tr>
            ))}
        </Table>
      )}
    </Panel>
  );
}
