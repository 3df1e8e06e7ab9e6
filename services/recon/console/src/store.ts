import { useLayoutEffect, useState } from 'preact/hooks';

/** A value outside the component tree. `use` is a hook that renders its component again after each `set`. */
export function createStore<T>(value: T) {
  const listeners = new Set<(value: T) => void>();
  return {
    get: () => value,
    set(next: T) {
      value = next;
      listeners.forEach((listener) => listener(next));
    },
    subscribe: (listener: (value: T) => void) => void listeners.add(listener),
    use() {
      const [, listener] = useState(value);
      useLayoutEffect(() => {
        listeners.add(listener);
        listener(value);
        return () => listeners.delete(listener);
      }, []);
      return value;
    },
  };
}
