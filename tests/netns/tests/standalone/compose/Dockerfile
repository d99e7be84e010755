FROM drupal
RUN echo "built" >/www/release
EXPOSE 80
