import { useEffect, useEffectEvent } from "react";

/**
 * @param {import("centrifuge").Centrifuge} client
 * @param {string} channel
 * @param {{ onMessage: (data: any) => void, onGap?: () => void }} handlers
 */
export function useChannel(client, channel, { onMessage, onGap }) {
  const published = useEffectEvent((/** @type {{ data: unknown }} */ { data }) => onMessage(data));
  const subscribed = useEffectEvent((/** @type {import("centrifuge").SubscribedContext} */ context) => {
    if (context.wasRecovering && !context.recovered) onGap?.();
  });

  useEffect(() => {
    const subscription = client.getSubscription(channel) ?? client.newSubscription(channel);
    subscription.on("publication", published).on("subscribed", subscribed).subscribe();
    return () => {
      subscription.off("publication", published).off("subscribed", subscribed);
      // A component that appears in the same render keeps the subscription.
      queueMicrotask(() => {
        const isUnused = subscription.listeners("publication").length === 0;
        if (isUnused && client.getSubscription(channel) === subscription) client.removeSubscription(subscription);
      });
    };
  }, [client, channel]);
}
