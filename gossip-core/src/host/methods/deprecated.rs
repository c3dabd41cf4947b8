//! The handle methods for which `map()` has replacements.

/// Part of [`handle_methods`](crate::handle_methods).
#[doc(hidden)]
#[macro_export]
macro_rules! deprecated_methods {
    ($mode:ident $($async:tt $await:tt)?) => {
        /// # Deprecated
        ///
        /// Each has a replacement of the same name on [`map`](Self::map).
        impl Handle {
            /// The same as [`map().entries`](crate::MapView::entries).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().entries`")]
            pub fn entries(&self, prefix: &str) -> Vec<($crate::Key, $crate::Value)> {
                self.map().entries(prefix)
            }

            /// The same as [`map().page`](crate::MapView::page).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().page`")]
            pub fn page(
                &self,
                prefix: &str,
                after: &str,
                limit: usize,
            ) -> Vec<($crate::Key, $crate::Value)> {
                self.map().page(prefix, after, limit)
            }

            /// The same as [`map().watch_prefix`](crate::MapView::watch_prefix).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().watch_prefix`")]
            pub fn watch_prefix(&self, prefix: impl AsRef<str>) -> PrefixWatch {
                PrefixWatch(self.host().watch_prefix(prefix.as_ref()))
            }

            /// The same as [`map().put_with_ttl`](crate::MapView::put_with_ttl).
            ///
            /// # Errors
            /// As that method.
            #[deprecated(since = "0.4.0", note = "use `map().put_with_ttl`")]
            pub fn put_with_ttl(
                &self,
                key: impl AsRef<str>,
                value: impl Into<Vec<u8>>,
                ttl: ::std::time::Duration,
            ) -> Result<(), $crate::adapter::WriteError> {
                self.map().put_with_ttl(key, value, ttl)
            }

            /// The same as [`map().ttl`](crate::MapView::ttl).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().ttl`")]
            pub fn ttl(&self, key: &$crate::Key) -> Option<::std::time::Duration> {
                self.host().ttl(key)
            }

            /// The same as [`map().put_json`](crate::MapView::put_json).
            ///
            /// # Errors
            /// As that method.
            #[cfg(feature = "json")]
            #[deprecated(since = "0.4.0", note = "use `map().put_json`")]
            pub fn put_json<T: $crate::host::Serialize + ?Sized>(
                &self,
                key: impl AsRef<str>,
                document: &T,
            ) -> Result<(), $crate::JsonError> {
                self.map().put_json(key, document)
            }

            /// The same as [`map().get_json`](crate::MapView::get_json).
            ///
            /// # Errors
            /// As that method.
            #[cfg(feature = "json")]
            #[deprecated(since = "0.4.0", note = "use `map().get_json`")]
            pub fn get_json<T: $crate::host::DeserializeOwned>(
                &self,
                key: impl AsRef<str>,
            ) -> Result<Option<T>, $crate::JsonError> {
                self.map().get_json(key)
            }

            /// The same as [`map().counter`](crate::MapView::counter).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().counter`")]
            pub fn counter(&self, key: impl AsRef<str>) -> $crate::adapter::Counter<'_> {
                self.map().counter(key)
            }

            /// The same as [`map().shared_set`](crate::MapView::shared_set).
            #[must_use]
            #[deprecated(since = "0.4.0", note = "use `map().shared_set`")]
            pub fn shared_set(&self, name: impl AsRef<str>) -> $crate::adapter::SharedSet<'_> {
                self.map().shared_set(name)
            }
        }
    };
}
