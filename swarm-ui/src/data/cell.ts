// A value outside the component tree that components follow.

import { useLayoutEffect, useReducer } from "preact/hooks";

export class Cell<T> {
  #value: T;
  readonly #listeners = new Set<() => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set(value: T): void {
    if (Object.is(value, this.#value)) return;
    this.#value = value;
    for (const listener of [...this.#listeners]) listener();
  }

  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

export function useCell<T>(cell: Cell<T>): T {
  const [, render] = useReducer<number, void>((count) => count + 1, 0);
  const shown = cell.value;
  useLayoutEffect(() => {
    if (!Object.is(cell.value, shown)) render();
    return cell.subscribe(render);
  }, [cell]);
  return shown;
}
