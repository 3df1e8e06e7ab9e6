// The frame of the console: navigation, the session, and the current page.

import { type ComponentType, render } from 'preact';
import { useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks';
import { isReachable, session, signOut, usePoll } from './api.ts';
import { sentence } from './format.ts';
import { Browse } from './pages/browse/index.tsx';
import { Uploads } from './pages/browse/uploads.tsx';
import { Clients } from './pages/clients.tsx';
import { Cluster } from './pages/cluster.tsx';
import { Events } from './pages/events.tsx';
import { Home } from './pages/home.tsx';
import { Hosts } from './pages/hosts.tsx';
import { Live } from './pages/live.tsx';
import { People } from './pages/people.tsx';
import { Settings } from './pages/settings.tsx';
import { Users } from './pages/users.tsx';
import { link, route } from './route.ts';
import type { Reply } from './types.ts';
import { Dialogs, Form, SIGN_IN, show } from './ui/dialogs.tsx';
import { Icon, type IconName } from './ui/icons.tsx';
import { Notices, notify } from './ui/notices.tsx';
import { Button, Failure } from './ui/parts.tsx';

type View = ComponentType<Record<string, string>>;
/** A page has either an `icon` in the header, or a tab on its `parent`. */
type Destination = { name: string; title: string; icon?: IconName; parent?: string; View: View; isAboutCluster?: boolean };

const SESSION_POLL_MS = 5000;
const PAGES: Destination[] = [
  { name: '', title: 'Home', icon: 'home', View: Home, isAboutCluster: true },
  { name: 'browse', title: 'Browse', icon: 'folder', View: Browse },
  { name: 'cluster', title: 'Cluster', icon: 'server', View: Cluster, isAboutCluster: true },
  { name: 'people', title: 'People', icon: 'people', View: People },
  { name: 'live', title: 'Live', icon: 'pulse', View: Live, isAboutCluster: true },
  { name: 'events', title: 'Events', icon: 'restore', View: Events, isAboutCluster: true },
  { name: 'hosts', title: 'Hosts', parent: 'cluster', View: Hosts, isAboutCluster: true },
  { name: 'settings', title: 'Settings', parent: 'cluster', View: Settings, isAboutCluster: true },
  { name: 'users', title: 'Users', parent: 'people', View: Users, isAboutCluster: true },
  { name: 'clients', title: 'Clients', parent: 'live', View: Clients, isAboutCluster: true },
];

function Account({ visitor }: { visitor: Reply<'session'> }) {
  const leave = () => signOut().catch((error) => notify(`You may still be signed in. ${sentence(error.message)}`));
  return (
    <div class="account">
      <span class="muted">{visitor.user ?? 'Read-only'}</span>
      {visitor.user ? <Button onClick={leave}>Sign out</Button> : <Button onClick={() => show(SIGN_IN)}>Sign in</Button>}
    </div>
  );
}

function Header({ visitor, pages, current }: { visitor: Reply<'session'> | null; pages: Destination[]; current?: Destination }) {
  const entry = (page: Destination) =>
    page.icon && (
      <a href={link(page.name)} aria-current={page === current ? 'page' : page.name === current?.parent || undefined}>
        <Icon name={page.icon} />
        {page.title}
      </a>
    );
  return (
    <header class="top">
      <div class="bar">
        <button type="button" class="button skip" onClick={() => document.querySelector('main')?.focus()}>
          Skip to the content
        </button>
        <span class="brand">
          <img src="icon.svg" alt="" width="26" height="26" />
          Ozone
        </span>
        {current && <nav aria-label="Pages">{pages.map(entry)}</nav>}
        {current && visitor && <Account visitor={visitor} />}
      </div>
    </header>
  );
}

function Tabs({ pages, current }: { pages: Destination[]; current: Destination }) {
  const group = pages.filter((it) => (it.parent ?? it.name) === (current.parent ?? current.name));
  const entry = (page: Destination) => (
    <a href={link(page.name)} aria-current={page === current ? 'page' : undefined}>
      {page.parent ? page.title : 'Overview'}
    </a>
  );
  return (
    group.length > 1 && (
      <nav class="tabs" aria-label={group[0].title}>
        {group.map(entry)}
      </nav>
    )
  );
}

function Page({ View, parameters }: { View: View; parameters: Record<string, string> }) {
  const [error] = useErrorBoundary(reportError);
  return error ? <Failure error={new Error(`this page failed, so reload it: ${error.message}`)} /> : <View {...parameters} />;
}

const Outage = () => (
  <p class="failure outage" role="alert">
    <strong>Recon does not answer.</strong> This page may be out of date, and keeps trying. In a terminal, <code>ozone doctor</code> works
    without Recon.
  </p>
);

/** Notices when the session expires, or when another tab replaces it. */
function useSession() {
  const { data, error } = usePoll('session', {}, SESSION_POLL_MS);
  useLayoutEffect(() => void (data && session.set(data)), [data]);
  return [session.use(), error] as const;
}

function App() {
  const [[visitor, error], { page, parameters }, main] = [useSession(), route.use(), useRef<HTMLElement>(null)];
  const pages = PAGES.filter((it) => (it.isAboutCluster ? visitor?.seesCluster : visitor?.seesAnything));
  const current = pages.find((it) => it.name === page) ?? pages[0];
  const place = useRef<Destination>(null);
  useLayoutEffect(() => {
    document.title = current ? `${current.title} · Ozone` : 'Ozone';
    // The link that had the focus may be gone, and a screen reader must begin at the new content.
    if (place.current) main.current?.focus({ preventScroll: true });
    place.current = current;
    scrollTo(0, 0);
  }, [current, parameters.path]);
  return (
    <>
      <Header visitor={visitor} pages={pages} current={current} />
      <main ref={main} tabindex={-1}>
        {!isReachable.use() && <Outage />}
        {!visitor && error && error.status > 0 && <Failure error={error} />}
        {visitor && !current && (
          <div class="card gate">
            <h1>Sign in</h1>
            <Form {...SIGN_IN} />
          </div>
        )}
        {current && <Tabs pages={pages} current={current} />}
        {current && <Page key={`${current.name} ${visitor?.user}`} View={current.View} parameters={parameters} />}
        {current && <Uploads />}
      </main>
      <Dialogs />
      <Notices />
    </>
  );
}

const root = document.getElementById('app')!;
root.replaceChildren();
render(<App />, root);
