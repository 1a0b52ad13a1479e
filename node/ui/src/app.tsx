/** The frame: the name, the tabs, the language, and the page that the address names. */

import { computed, effect, untracked } from "@preact/signals";
import { caller, may } from "./access";
import { reachable, servedBy } from "./api";
import { ClusterPage } from "./cluster/cluster";
import { DrawPage } from "./draw/draw";
import { rows, startJobs } from "./draw/jobs";
import { isOver } from "./draw/tracked";
import { route, type Route } from "./route";
import { startSession } from "./session";
import { Account, SignIn, wantsSignIn } from "./sign-in";
import { language, t } from "./texts";

/** The page that the address names, unless the role allows only the other one. */
const page = computed<Route>(() => {
  if (may("generate") === may("view")) return route.value;
  return may("generate") ? "draw" : "cluster";
});

void startSession();
let followsJobs = false;
effect(() => {
  if (followsJobs || !may("generate")) return;
  followsJobs = true;
  untracked(startJobs);
});
effect(() => {
  const open = rows.value.filter((row) => !isOver(row)).length;
  document.title = `${open > 0 ? `(${open}) ` : ""}${page.value === "draw" ? t.value.tabDraw : t.value.tabCluster} – Atelier`;
});

export function App() {
  return (
    <>
      <a class="skip" href="#main" onClick={skip}>{t.value.skip}</a>
      <header class="top">
        <span class="name">Atelier</span>
        <nav aria-label={t.value.tabs}>
          {may("generate") && <Tab to="draw" href="#/" text={t.value.tabDraw} />}
          {may("view") && <Tab to="cluster" href="#/cluster" text={t.value.tabCluster} />}
        </nav>
        <span class="served">{servedBy.value > 0 ? t.value.answeredBy(servedBy.value) : ""}</span>
        <Account />
        <button
          type="button"
          class="quiet"
          lang={language.value === "en" ? "zh-CN" : "en"}
          aria-label={t.value.languageSwitchLabel}
          onClick={() => (language.value = language.value === "en" ? "zh" : "en")}
        >
          {t.value.languageSwitch}
        </button>
      </header>
      <div role="status">{!reachable.value && <p class="banner">{t.value.unreachable}</p>}</div>
      <main id="main" tabIndex={-1}><Content /></main>
    </>
  );
}

function Content() {
  if (caller.value === null) return <p class="empty">{t.value.loading}</p>;
  if (!caller.value.role || wantsSignIn.value) return <SignIn />;
  return page.value === "draw" ? <DrawPage /> : <ClusterPage />;
}

/** The hash names the tab, so that the link's own would leave it. */
function skip(event: Event): void {
  event.preventDefault();
  document.getElementById("main")?.focus();
}

function Tab({ to, href, text }: { to: Route; href: string; text: string }) {
  return (
    <a href={href} aria-current={page.value === to ? "page" : undefined}>{text}</a>
  );
}
