// The parts that every page is built from.

import type { ComponentChildren as Children, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

const THEME_KEY = "quorate-theme";

/** Reads the stored theme. A browser may deny storage, for example to a local file. */
function storedTheme(): string | null {
  try {
    return localStorage.getItem(THEME_KEY);
  } catch {
    return null;
  }
}

function ThemeButton(): JSX.Element {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const [theme, setTheme] = useState(storedTheme() ?? system);
  const other = theme === "dark" ? "light" : "dark";
  useEffect(() => {
    document.documentElement.dataset.theme = theme;
  }, [theme]);
  const toggle = () => {
    setTheme(other);
    try {
      localStorage.setItem(THEME_KEY, other);
    } catch {
      // The theme then lasts until the page is closed.
    }
  };
  return (
    <button type="button" class="quiet" onClick={toggle}>
      {other === "dark" ? "Dark theme" : "Light theme"}
    </button>
  );
}

export function Header(props: { title: string; children?: Children }): JSX.Element {
  return (
    <header class="top">
      <h1>
        <svg viewBox="0 0 24 24" aria-hidden="true">
          <circle cx="12" cy="6" r="5" />
          <circle cx="5" cy="18" r="4" />
          <circle cx="19" cy="18" r="4" />
        </svg>
        Quorate <span>{props.title}</span>
      </h1>
      {props.children}
      <ThemeButton />
    </header>
  );
}

interface CardProps {
  title: string;
  aside?: Children;
  class?: string;
  children: Children;
}

export function Card(props: CardProps): JSX.Element {
  return (
    <section class={`card ${props.class ?? ""}`} aria-label={props.title}>
      <header>
        <h2>{props.title}</h2>
        <div class="aside">{props.aside}</div>
      </header>
      {props.children}
    </section>
  );
}

interface BannerProps {
  kind: "error" | "warning" | "success";
  title: string;
  children?: Children;
}

export function Banner({ kind, title, children }: BannerProps): JSX.Element {
  return (
    <div class={`banner ${kind}`} role={kind === "success" ? "status" : "alert"}>
      <strong>{title}</strong>
      {children}
    </div>
  );
}

export function Stat(props: { label: string; value: string; bad?: boolean }): JSX.Element {
  return (
    <div class={props.bad ? "stat bad" : "stat"}>
      <dt>{props.label}</dt>
      <dd data-testid={props.label}>{props.value}</dd>
    </div>
  );
}

interface TableProps {
  /** A heading that starts with `>` is aligned to the right. */
  columns: string[];
  empty: string;
  children: JSX.Element[];
}

export function Table({ columns, empty, children }: TableProps): JSX.Element {
  if (children.length === 0) return <p class="empty">{empty}</p>;
  return (
    <div class="scroll">
      <table>
        <thead>
          <tr>
            {columns.map((name) => (
              <th key={name} scope="col" class={name.startsWith(">") ? "number" : undefined}>
                {name.replace(">", "")}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

export function RoleTag({ name }: { name: string }): JSX.Element {
  return <span class={`tag role-${name}`}>{name}</span>;
}
