//! Tests the editor, and the pages of policies, costs and the cluster in a real browser.
